//! Tags and reservations.

use super::*;

fn tags() -> impl Strategy<Value = Vec<Tag>> {
    let tag = ("[a-z]{1,9}", "[!-~]{1,40}").prop_map(|(key, value)| Tag {
        key: TagKey::new(&key).expect("a key"),
        value: TagValue::new(&value).expect("a value"),
    });
    prop::collection::vec(tag, 0..3)
}

fn reservation() -> impl Strategy<Value = Reservation> {
    let words = || "[a-zé ]{0,30}".prop_map(|text| Reason::new(&text).expect("words"));
    (range(), words(), words(), any::<Option<u64>>()).prop_map(
        |(range, owner, comment, until_wall_ms)| Reservation {
            range,
            owner,
            comment,
            until_wall_ms,
        },
    )
}

pub(super) fn notes() -> BoxedStrategy<Notes> {
    (tags(), prop::collection::vec(reservation(), 0..3))
        .prop_map(|(tags, reservations)| Notes { tags, reservations })
        .boxed()
}

pub(super) fn command() -> BoxedStrategy<Command> {
    let keys = tags().prop_map(|tags| tags.into_iter().map(|tag| tag.key).collect());
    let note = prop_oneof![
        reservation().prop_map(Note::Reserve),
        range().prop_map(Note::Unreserve),
        any::<u64>().prop_map(Note::Lapse),
        (tags(), keys).prop_map(|(set, remove)| Note::Tags { set, remove }),
    ];
    (vswitch_name(), note)
        .prop_map(|(name, note)| Command::NoteVSwitch(NoteVSwitch { name, note }))
        .boxed()
}
