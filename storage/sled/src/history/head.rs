//! The head is a frame of metadata that is written at the end of every commit to the history. It
//! records the newest and the oldest revision, and the ranges in between that have no records.

use super::{Gap, Through, Void};
use crate::encoding::{Input, put_sized, put_u64s, put_varint};

pub(super) const KIND_HEAD: u8 = b'h';

/// The history's metadata as of one commit: its newest and oldest revision, and the ranges in
/// between that have no records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head {
    /// The commit's sequence number, which increases with each commit.
    pub(super) sequence: u64,
    pub(super) through: Through,
    /// The oldest revision that is still kept. Older revisions have been deleted to limit the
    /// history's size or age.
    pub(super) floor: u64,
    pub(super) gaps: Vec<Gap>,
    /// The ranges of revision numbers that were skipped and never used, oldest first.
    pub(super) voids: Vec<Void>,
}

impl Default for Head {
    fn default() -> Self {
        Self {
            sequence: 0,
            through: Through::default(),
            floor: 1,
            gaps: Vec::new(),
            voids: Vec::new(),
        }
    }
}

impl Head {
    /// Encodes the head. `known` is the running hash of the commit's last record, if the commit has
    /// records. The head usually has the same hash, and then omits it to save space.
    pub(super) fn encode(&self, known: Option<[u8; 32]>) -> Vec<u8> {
        let Through {
            revision,
            index,
            chain,
        } = self.through;
        let mut out = Vec::new();
        for value in [self.sequence, revision, index] {
            put_varint(&mut out, value);
        }
        put_sized(&mut out, if known == Some(chain) { &[] } else { &chain });
        put_varint(&mut out, self.floor);
        put_gaps(&mut out, &self.gaps);
        put_voids(&mut out, &self.voids);
        out
    }

    pub(super) fn decode(bytes: &[u8], known: Option<[u8; 32]>) -> Option<Self> {
        let mut input = Input::new(bytes);
        let head = Self {
            sequence: input.varint()?,
            through: Through {
                revision: input.varint()?,
                index: input.varint()?,
                chain: input.sized()?.try_into().ok().or(known)?,
            },
            floor: input.varint()?,
            gaps: gaps(&mut input)?,
            voids: voids(&mut input)?,
        };
        input.end().map(|()| head)
    }

    pub(super) fn raise_floor(&mut self, floor: u64) {
        self.floor = floor;
        self.gaps.retain(|gap| gap.last >= floor);
        for gap in &mut self.gaps {
            gap.first = gap.first.max(floor);
        }
        self.voids.retain(|void| void.last >= floor);
        for void in &mut self.voids {
            void.first = void.first.max(floor);
        }
    }

    /// Checks that every revision from the oldest to the newest is accounted for exactly once. A
    /// revision must lie in one of the `stored` ranges, in a gap (its record is missing here), or
    /// in a void (its number was never used).
    pub(super) fn check_coverage(
        &self,
        stored: impl Iterator<Item = (u64, u64)>,
    ) -> Result<(), String> {
        let mut ranges: Vec<_> = stored.filter(|(_, last)| *last >= self.floor).collect();
        ranges.extend(self.gaps.iter().map(|gap| (gap.first, gap.last)));
        ranges.extend(self.voids.iter().map(|void| (void.first, void.last)));
        ranges.sort_unstable();
        let mut reached = self.floor.saturating_sub(1);
        for (first, last) in ranges {
            if first.max(self.floor) != reached + 1 {
                return Err(format!(
                    "the history has missing or overlapping revisions before revision {first}"
                ));
            }
            reached = last;
        }
        match self.through.revision {
            newest if newest == reached => Ok(()),
            newest => Err(format!(
                "the history ends at revision {reached}, but should end at {newest}"
            )),
        }
    }
}

pub(super) fn put_gaps(out: &mut Vec<u8>, gaps: &[Gap]) {
    put_varint(out, gaps.len() as u64);
    for gap in gaps {
        put_varint(out, gap.first);
        put_varint(out, gap.last);
        out.extend_from_slice(&gap.chain);
    }
}

pub(super) fn gaps(input: &mut Input<'_>) -> Option<Vec<Gap>> {
    let count = input.length()?;
    let gap = |_| {
        Some(Gap {
            first: input.varint()?,
            last: input.varint()?,
            chain: input.digest()?,
        })
    };
    (0..count).map(gap).collect()
}

pub(super) fn put_voids(out: &mut Vec<u8>, voids: &[Void]) {
    let bounds = voids.iter().flat_map(|void| [void.first, void.last]);
    put_u64s(out, &bounds.collect::<Vec<_>>());
}

pub(super) fn voids(input: &mut Input<'_>) -> Option<Vec<Void>> {
    let bounds = input.u64s()?;
    let (pairs, rest) = bounds.as_chunks::<2>();
    let voids = pairs.iter().map(|&[first, last]| Void { first, last });
    rest.is_empty().then(|| voids.collect())
}
