//! Valid answers for the readers of other programs' rules.

use super::{POD, Sample, answer, list, nftables, sample, table};
use crate::features::fast_path::foreign_rules::tests::step_count;
use crate::tests::parse;

pub fn all() -> Vec<Sample> {
    let value = |bytes: &[u8]| list().bytes(1, bytes);
    let hook = list()
        .number(1, 0)
        .number(2, 0)
        .nested(4, list().text(1, "eth0"));
    let chain = list()
        .text(1, "guard")
        .text(3, "in")
        .nested(4, hook)
        .text(7, "filter");
    let boundary = |key: &[u8], flags| list().nested(1, value(key)).number(3, flags);
    let boundaries = list()
        .nested(1, boundary(&[10, 89, 0, 0], 1))
        .nested(1, boundary(&POD, 0));
    let set = [
        answer(0xa09, &[1], list().number(3, 4)),
        answer(0xa0c, &[1], list().nested(3, boundaries)),
    ]
    .concat();
    let entry = list().nested(1, value(&POD)).bytes(3, &[32]);
    let ip_set = list()
        .text(2, "pods")
        .text(3, "hash:net")
        .nested(8, list().nested(7, entry));
    let steps = [
        (
            "payload",
            list().number(1, 1).number(2, 1).number(3, 16).number(4, 4),
        ),
        (
            "bitwise",
            list()
                .number(1, 1)
                .number(2, 1)
                .nested(4, value(&[255; 4]))
                .nested(5, value(&[0; 4])),
        ),
        (
            "cmp",
            list().number(1, 1).number(2, 0).nested(3, value(&POD)),
        ),
        ("lookup", list().text(1, "pods").number(2, 1)),
        (
            "match",
            list().text(1, "multiport").number(2, 1).bytes(3, &[1; 48]),
        ),
    ];
    let steps = steps.into_iter().fold(list(), |all, (name, data)| {
        all.nested(1, list().text(1, name).nested(2, data))
    });
    vec![
        sample(&answer(0xa03, &[5], chain), || {
            let chain = nftables().foreign_base_chains().ok()?.pop()?;
            Some(chain.links == ["eth0"] && nftables().foreign_tables().ok()? == [chain.table])
        }),
        sample(&set, || {
            Some(nftables().elements(&table(), "pods").ok()?.pop()?.last == [10, 88, 255, 255])
        }),
        sample(&answer(0x607, &[2], ip_set), || {
            Some(
                nftables().ip_set(&nftables().ip_set_name(0)?)?.networks == [parse("10.88.0.7/32")],
            )
        }),
        sample(
            &[set, answer(0xa06, &[2], list().nested(4, steps))].concat(),
            || Some(step_count()? == 3),
        ),
    ]
}
