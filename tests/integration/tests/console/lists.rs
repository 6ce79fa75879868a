//! berthctl as kubectl's users expect it.

use crate::world::*;
use berth_testkit::polling::wait_for;
use berth_testkit::process::Setup;

/// Promise: filters, order and limit give the same items in every format, and a slip is refused.
#[test]
fn filters_order_and_formats() {
    let world = World::new("10.0.3.0/24");
    (2..=11).for_each(|number| drop(world.add(&format!("shop/web-{number}"))));
    world.add("mail/relay");
    let list = "allocation list --filter Namespace=SHOP,addresses!=10.0.3.10 --sort-by -addresses --limit 2";
    assert_eq!(
        world.ctl(&format!("{list} -o name")),
        "shop/web-11\nshop/web-9\n"
    );
    assert_eq!(world.json(list)["items"][1]["pod"], "web-9");
    assert_eq!(
        world
            .ctl(&format!("{list} -o YAML"))
            .matches("pod: web-")
            .count(),
        2
    );
    for (format, is_wide) in [("table", false), ("wide", true), ("csv", true)] {
        let text = world.ctl(&format!("{list} -o {format}"));
        assert_eq!(
            (text.lines().count(), text.contains("CONTAINER_ID")),
            (3, is_wide),
            "{text}"
        );
    }
    assert_eq!(
        world.ctl("top --filter addresses>9 --no-headers"),
        "shop  10  0  90.9\n"
    );
    assert!(
        world
            .ctl("top vswitches --no-headers")
            .starts_with("pods  11 ")
    );
    assert!(world.ctl("top nodes --no-headers").starts_with("worker-"));
    for (filter, count) in [
        ("bound_at>1h␣ago", 11),
        ("bound_at<2020-01-01␣13:00", 0),
        ("pod=relay", 1),
        ("addresses=10.0.3.0/29", 6),
        ("static=false", 11),
    ] {
        assert_eq!(
            world
                .ctl(&format!("allocation list -o name --filter {filter}"))
                .lines()
                .count(),
            count,
            "{filter}"
        );
    }
    world.refuses("vswitch list --filter free<1k", "write a value like 242");
    world.refuses("node list --filter name=worker*", "wildcards");
    world.refuses("node list --sort-by zome", "use one of: name");
    world.refuses("node list --filter zone", "not a valid condition");
    world.refuses("vswitch delete pods --filter zone=b", "unexpected argument");
}

/// Promise: in a spreadsheet, what users typed stays text.
#[test]
fn no_formula_in_a_spreadsheet() {
    let world = World::new("10.0.3.0/24");
    world.ctl("reservation set 10.0.3.9 --owner =1+1 --comment @a,\"b\";=2");
    assert_eq!(
        world.ctl("reservation list -o csv --no-headers"),
        "10.0.3.9,pods,'=1+1,,\"'@a,\"\"b\"\";'=2\"\n"
    );
}

/// Promise: --watch and --follow print what happens, once, also after the leader has died.
#[test]
fn watch_and_follow() {
    let mut world = World::with(3, Setup::default(), "10.0.3.0/24");
    world.add("shop/web-0");
    // The list is cut from the start. Its note on that would otherwise be a change of its own.
    world.add("mail/queue");
    let watch =
        Running::start(&mut world.command("allocation list -w -o name --sort-by -pod --limit 1"));
    let follow = Running::start(
        &mut world.command("history -f --words web --filter kind=address --no-headers"),
    );
    assert!(watch.line() == "shop/web-0" && follow.line().contains("shop/web-0"));
    let leader = world.leader();
    world.cluster.members()[leader].kill().expect("killed");
    world.add("mail/relay");
    world.add("shop/web-1");
    assert_eq!([watch.line(), watch.line()], ["", "shop/web-1"]);
    assert!(follow.line().contains("shop/web-1"));
}

/// Promise: options outrank --context, that the environment, and that the current context; completion knows the chosen cluster's names.
#[test]
fn contexts_and_completion() {
    let (world, other) = (World::new("10.0.3.0/24"), World::new("10.0.4.0/24"));
    other.add("shop/web-0");
    world.ctl(&format!(
        "context set other --endpoint {}",
        other.cluster.endpoints()[0]
    ));
    world.ctl("context use other");
    assert!(
        printed(world.command("vswitch list").env_remove("BERTH_ENDPOINTS")).contains("10.0.4.0")
    );
    assert!(world.ctl("vswitch list").contains("10.0.3.0"));
    assert!(
        world
            .ctl("vswitch list --context other")
            .contains("10.0.4.0")
    );
    assert!(
        world
            .ctl(&format!(
                "--context other vswitch list --endpoint {}",
                world.cluster.endpoints()[0]
            ))
            .contains("10.0.3.0")
    );
    for (typed, offered) in [
        ("node show wor", "worker-1\nworker-2"),
        ("history --vswitch p", "pods"),
        ("context use ot", "other"),
        ("--context other explain sh", "shop/"),
        ("--context other explain shop/", "shop/web-0"),
    ] {
        // Completion offers nothing if the server takes over two seconds.
        let mut complete = world.command(&format!("-- berthctl {typed}"));
        complete.env("BERTH_COMPLETE", "fish");
        wait_for(offered, || printed(&mut complete).trim() == offered);
    }
    world.ctl("context delete other");
    world.refuses("node list --context other", "no context");
}

/// Promise: a long list on a terminal goes through the pager, and is printed if there is none.
#[test]
#[ignore = "needs script"]
fn the_pager() {
    let world = World::new("10.0.3.0/24");
    world.add_all(
        "worker-1",
        (0..30).map(|number| format!("shop/web-{number}")),
    );
    let mut plain = world.command("allocation list");
    assert_eq!(
        printed(plain.env("PAGER", "tail -1"))
            .matches("web")
            .count(),
        30
    );
    for (pager, option, lines) in [
        ("tail -1", "", 1),
        ("tail -1", "--no-pager", 30),
        ("no-such-pager", "", 30),
    ] {
        let line = format!(
            "{:?} allocation list --endpoint {} {option}",
            plain.get_program(),
            world.cluster.endpoints()[0]
        );
        let shown = printed(
            std::process::Command::new("script")
                .args(["-qec", &line, "/dev/null"])
                .env("BERTH_PAGER", pager),
        );
        assert_eq!(shown.matches("web").count(), lines);
    }
}
