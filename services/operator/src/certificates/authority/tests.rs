use std::time::Duration;

use super::{
    Authority, CertificateStatus, DAY, Identity, Subject, self_signed, since_1970, status_by_dates,
};

fn subject(name: &str, hosts: &[&str]) -> Subject {
    Subject {
        name: name.to_owned(),
        hosts: hosts.iter().map(|host| (*host).to_owned()).collect(),
    }
}

fn authority() -> Authority {
    let made = Authority::make("Berth test").expect("made");
    Authority::read(&made).expect("its own text")
}

/// Promise: a certificate is replaced in the last third of its life, and at once when a name, the key or the authority is another.
#[test]
fn what_nobody_would_take_is_replaced() {
    let (ours, other) = (authority(), authority());
    let member = subject("member/berth-0", &["berth-0", "10.0.0.7", "::1"]);
    let issue = || ours.issue(&member, DAY * 90).expect("issued");
    let issued = issue();
    let after = |days: u32| since_1970() + DAY * days;
    let standing = |days| issued.status_at(&member, &ours.pem, after(days));
    assert_eq!(standing(0), CertificateStatus::Good);
    assert_eq!(standing(59), CertificateStatus::Good);
    assert_eq!(standing(61), CertificateStatus::DueForRenewal);
    assert_eq!(
        standing(91),
        CertificateStatus::Bad("the certificate has expired")
    );
    let bad = |identity: &Identity, subject: &Subject, trusted: &str| {
        matches!(identity.status(subject, trusted), CertificateStatus::Bad(_))
    };
    assert!(bad(
        &issued,
        &subject("member/berth-0", &["berth-0"]),
        &ours.pem
    ));
    assert!(bad(&issued, &member, &other.pem));
    let both = format!("{}{}", other.pem, ours.pem);
    assert_eq!(
        issued.status(&member, &both),
        CertificateStatus::DueForRenewal
    );
    let both = format!("{}{}", ours.pem, other.pem);
    assert_eq!(issued.status(&member, &both), CertificateStatus::Good);
    let mixed = Identity {
        key: issue().key,
        ..issued.clone()
    };
    assert!(bad(&mixed, &member, &ours.pem));
}

/// Promise: an authority that somebody else made is used if it can be, else it is said why not.
#[test]
fn a_wrong_authority_is_named() {
    let (one, two) = (Authority::make("one"), Authority::make("two"));
    let (one, two) = (one.expect("made"), two.expect("made"));
    let refused = |certificate: &str, key: &str| {
        let identity = Identity {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        };
        Authority::read(&identity).err().expect("refused")
    };
    assert!(refused(&one.certificate, &two.key).contains("does not match"));
    assert!(refused(&one.certificate, "EC PRIVATE KEY").contains("openssl pkcs8"));
    assert!(refused("", &one.key).contains("not in PEM format"));
    let leaf = authority().issue(&subject("admin/eve", &[]), Duration::from_secs(60));
    let leaf = leaf.expect("issued");
    assert!(refused(&leaf.certificate, &leaf.key).contains("not a CA certificate"));
}

/// Promise: a certificate from a clock that was ahead is replaced, unless it only seems so because the own clock is slow.
#[test]
fn a_certificate_of_the_future_is_replaced() {
    let ours = authority();
    let node = subject("node/worker-1", &[]);
    let issued = ours.issue(&node, DAY * 30).expect("issued");
    let standing = |earlier| issued.status_at(&node, &ours.pem, since_1970() - earlier);
    assert!(standing(DAY).needs_renewal(false));
    assert!(!standing(DAY).needs_renewal(true));
    assert_eq!(
        standing(Duration::from_secs(1_800)),
        CertificateStatus::Good
    );
}

/// Promise: Berth's authority from a wrong clock gets new dates, and what it has signed stays good. Somebody else's is left alone.
#[test]
fn an_authority_from_a_wrong_clock_keeps_its_key() {
    let node = subject("node/worker-1", &[]);
    for made_at in [since_1970() + DAY, DAY] {
        let key = rcgen::KeyPair::generate().expect("a key");
        let wrong = self_signed("Berth test", &key, made_at).expect("made");
        assert!(status_by_dates(&wrong.certificate).needs_renewal(false));
        let signer = Authority::read(&wrong).expect("readable");
        let issued = signer.issue(&node, DAY).expect("issued");
        let renewed = Authority::renew("Berth test", &wrong)
            .expect("signed")
            .expect("ours");
        assert_eq!(
            status_by_dates(&renewed.certificate),
            CertificateStatus::Good
        );
        assert_eq!(
            issued.status(&node, &renewed.certificate),
            CertificateStatus::Good
        );
        assert!(matches!(Authority::renew("another name", &wrong), Ok(None)));
    }
}
