//! What a seed stands for: a Service, its policies and a program's socket calls, round by round.

use berth_testkit::random::Random;

pub const ROUNDS: usize = 8;
pub const CALLS_PER_ROUND: usize = 12;
pub const SOCKETS: usize = 4;
/// So many consecutive seeds share their [`Event`]s.
pub const BATCH: u64 = 200;
/// A batch's seeds take turns at so many Services, each with its policies. More would cost kube-proxy too much time.
pub const SERVICES: u64 = 20;

/// Each with its node's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Host {
    /// A pod that no policy selects.
    Open(usize),
    /// A pod that is isolated in both directions.
    Isolated(usize),
    Node(usize),
}

pub const HOSTS: [Host; 6] = [
    Host::Open(0),
    Host::Open(1),
    Host::Isolated(0),
    Host::Isolated(1),
    Host::Node(0),
    Host::Node(1),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Direct(Host),
    ClusterIp,
    ExternalIp,
    NodePort(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Ipv4,
    Ipv6,
    /// IPv4 through an IPv6 socket, as Java does it.
    Mapped,
}

#[derive(Clone, Copy, Debug)]
pub struct Socket {
    pub host: Host,
    pub family: Family,
    /// To the sequence's one client port.
    pub is_bound: bool,
}

/// The numbers are bytes.
#[derive(Clone, Copy, Debug)]
pub enum Call {
    OpenTcp(Socket, Target),
    OpenUdp(Socket),
    Connect(Target),
    Disconnect,
    Send(usize),
    SendTo(Target, usize),
    /// By the server that last heard from the socket.
    ServerSend(usize),
    Names,
    /// Both ends send a FIN, and close.
    Shutdown,
    /// TCP sends a reset.
    Close,
}

/// At most one endpoint is eligible at a time, because both paths would choose among several at random.
#[derive(Clone, Copy, Debug)]
pub struct Service {
    pub exists: bool,
    pub ready: Option<Host>,
    pub terminating: Option<Host>,
    pub internal_local: bool,
    pub external_local: bool,
}

/// Whom a policy allows.
#[derive(Clone, Copy, Debug)]
pub enum Peers {
    All,
    Nobody,
    OpenPods,
    AllPods,
    PodCidrs,
    NodeCidrs,
}

#[derive(Clone, Debug)]
pub struct Round {
    pub service: Service,
    /// Ingress and egress of each isolated pod.
    pub policies: [[Peers; 2]; 2],
    /// Each with its socket's number.
    pub calls: Vec<(usize, Call)>,
}

/// What happens to the whole cluster in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Nothing,
    /// This node's agent restarts before the calls.
    Restart(usize),
    /// It is killed before the calls, and starts again after the next round's changes.
    Crash(usize),
    /// This node has V1 during the round.
    V2Off(usize),
    NoPolicies,
}

pub struct Sequence {
    pub seed: u64,
    /// All other hosts listen.
    pub without_server: Option<Host>,
    pub rounds: Vec<Round>,
}

pub struct Dice(Random);

struct Generator {
    random: Dice,
    /// The same for all sequences of a Service.
    shared: Dice,
    /// Most sockets are like this one, so that their flows meet.
    usual: Socket,
    service: Service,
    policies: [[Peers; 2]; 2],
    sockets: [State; SOCKETS],
}

#[derive(Clone, Copy)]
enum State {
    Closed,
    Tcp,
    /// With its last target.
    Udp(Option<Target>),
    ConnectedUdp(Target),
}

impl Host {
    pub fn node(self) -> usize {
        let (Self::Open(node) | Self::Isolated(node) | Self::Node(node)) = self;
        node
    }
}

/// Each kind once, in a random round after the first.
pub fn events(seed: u64) -> [Event; ROUNDS] {
    let mut random = Dice::new(!(seed / BATCH));
    let [event, two, three] =
        [Event::Restart, Event::Crash, Event::V2Off].map(|event| event(random.below(2)));
    let (mut events, mut free) = ([Event::Nothing; ROUNDS], Vec::from_iter(1..ROUNDS));
    for event in [event, two, three, Event::NoPolicies] {
        events[free.swap_remove(random.below(free.len()))] = event;
    }
    events
}

impl Sequence {
    pub fn new(seed: u64) -> Self {
        let mut random = Dice::new(seed);
        let mut shared = Dice::new((seed - seed % BATCH + seed % SERVICES) ^ (1 << 63));
        let without_server = shared.one_in(4).then(|| shared.host());
        let mut generator = Generator {
            usual: random.socket(),
            service: Service {
                exists: true,
                ready: Some(shared.host()),
                terminating: None,
                internal_local: shared.one_in(8),
                external_local: shared.one_in(4),
            },
            policies: [(); 2].map(|()| [shared.peers(), shared.peers()]),
            sockets: [State::Closed; SOCKETS],
            random,
            shared,
        };
        let rounds = (0..ROUNDS).map(|_| generator.round()).collect();
        Self {
            seed,
            without_server,
            rounds,
        }
    }
}

impl Generator {
    fn round(&mut self) -> Round {
        self.change_service();
        if self.shared.one_in(2) {
            self.policies[self.shared.below(2)][self.shared.below(2)] = self.shared.peers();
        }
        let (mut calls, mut number) = (Vec::new(), 0);
        for _ in 0..CALLS_PER_ROUND {
            if self.random.one_in(2) {
                number = self.random.below(SOCKETS);
            }
            calls.push((number, self.call(number)));
        }
        Round {
            service: self.service,
            policies: self.policies,
            calls,
        }
    }

    /// Never both the Service and its endpoints, because kube-proxy would see the two changes in either order.
    fn change_service(&mut self) {
        let (service, next) = (&mut self.service, Some(self.shared.host()));
        match self.shared.below(16) {
            _ if !service.exists => service.exists = true,
            0..4 => (service.ready, service.terminating) = (next, None),
            4..7 => (service.ready, service.terminating) = (next, service.ready),
            7 => (service.ready, service.terminating) = (None, service.ready),
            8 => (service.ready, service.terminating) = (None, None),
            9 => service.internal_local ^= true,
            10 => service.external_local ^= true,
            11 => service.exists = false,
            _ => {}
        }
        service.terminating = service
            .terminating
            .filter(|host| service.ready != Some(*host));
    }

    fn call(&mut self, number: usize) -> Call {
        let (socket, target, state) = (self.socket(), self.target(), self.sockets[number]);
        // 1,440 fits the nodes' links, but not the overlay.
        let bytes = self.random.pick(&[8, 100, 1_000, 1_440, 4_000, 9_000]);
        let (call, next) = match (state, self.random.below(12)) {
            (State::Closed, 0..8) => (Call::OpenTcp(socket, target), State::Tcp),
            (State::Closed, _) => (Call::OpenUdp(socket), State::Udp(None)),
            (State::Udp(None), 0..4) => (Call::Connect(target), State::ConnectedUdp(target)),
            (State::Udp(None), _) => (Call::SendTo(target, bytes), State::Udp(Some(target))),
            (_, 0) => (Call::Close, State::Closed),
            (_, 1) => (Call::Names, state),
            (_, 2..6) => (Call::ServerSend(bytes), state),
            (State::Tcp, 6..8) => (Call::Shutdown, State::Closed),
            (_, 6) => (Call::Connect(target), State::ConnectedUdp(target)),
            (State::Udp(Some(last)), 7..10) => (Call::SendTo(last, bytes), state),
            (State::Udp(_), _) => (Call::SendTo(target, bytes), State::Udp(Some(target))),
            (State::ConnectedUdp(_), 7) if self.random.one_in(2) => {
                (Call::Disconnect, State::Udp(None))
            }
            (State::ConnectedUdp(peer), 7) => (
                Call::SendTo(self.random.pick(&[peer, target]), bytes),
                state,
            ),
            _ => (Call::Send(bytes), state),
        };
        self.sockets[number] = next;
        call
    }

    fn socket(&mut self) -> Socket {
        let other = self.random.socket();
        self.random.pick(&[self.usual, self.usual, other])
    }

    fn target(&mut self) -> Target {
        match self.random.below(10) {
            0..4 => Target::ClusterIp,
            4 => Target::ExternalIp,
            5 => Target::NodePort(self.random.below(2)),
            6..8 => Target::Direct(self.service.ready.unwrap_or(self.usual.host)),
            _ => Target::Direct(self.random.host()),
        }
    }
}

impl Dice {
    pub fn new(seed: u64) -> Self {
        Self(Random::new(seed))
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.0.below(limit as u64) as usize
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 0
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    /// A pod is twice as likely as a node.
    fn host(&mut self) -> Host {
        HOSTS[self.below(10) % HOSTS.len()]
    }

    fn socket(&mut self) -> Socket {
        Socket {
            host: self.host(),
            family: self.pick(&[Family::Ipv4, Family::Ipv6, Family::Mapped]),
            is_bound: self.one_in(3),
        }
    }

    fn peers(&mut self) -> Peers {
        use Peers::*;
        self.pick(&[
            All, All, All, Nobody, OpenPods, AllPods, PodCidrs, NodeCidrs,
        ])
    }
}
