//! Writes a record with its holders' names inserted, in the record's own format.

use std::io::{self, Write};

use super::cache::{Cache, Candidate};
use super::holder::FACTS;
use super::parser::{Kind, Mention, Record};
use super::table::Dialect;

struct Named<'a> {
    mention: Mention,
    candidates: Vec<Candidate<'a>>,
}

/// How sure the names in a record are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Nobody,
    Certain,
    Uncertain,
}

pub struct Writer<'a, W> {
    pub output: W,
    /// A table gets a column for each, or else one for all addresses.
    pub address_fields: &'a [String],
}

impl<W: Write> Writer<'_, W> {
    /// `bytes` begin with the record's.
    pub fn write(&mut self, bytes: &[u8], record: &Record, cache: &Cache) -> io::Result<Outcome> {
        let look_up = |mention: &Mention| {
            let candidates = cache.candidates(mention.address, record.period?);
            (!candidates.is_empty()).then_some(Named {
                mention: *mention,
                candidates,
            })
        };
        let named: Vec<Named> = record.mentions.iter().filter_map(look_up).collect();
        self.output.write_all(&bytes[..record.insert_at])?;
        match record.kind {
            Kind::Header(dialect) => self.header(dialect)?,
            Kind::Types(dialect) => {
                for _ in 0..self.address_fields.len().max(1) {
                    self.cell(dialect, "string")?;
                }
            }
            Kind::Row {
                dialect,
                missing_cells,
            } if missing_cells == 0 || !named.is_empty() => {
                for _ in 0..missing_cells {
                    self.cell(dialect, "")?;
                }
                self.row(dialect, &named)?;
            }
            Kind::Json if !named.is_empty() => self.member(&named)?,
            Kind::Text if !named.is_empty() => {
                write!(self.output, " [berth {}]", pairs(&named, " "))?
            }
            _ => {}
        }
        self.output
            .write_all(&bytes[record.insert_at..record.length])?;
        let is_certain = |one: &Named| {
            matches!(
                one.candidates[..],
                [Candidate {
                    is_certain: true,
                    ..
                }]
            )
        };
        Ok(if named.is_empty() {
            Outcome::Nobody
        } else if named.iter().all(is_certain) {
            Outcome::Certain
        } else {
            Outcome::Uncertain
        })
    }

    fn header(&mut self, dialect: Dialect) -> io::Result<()> {
        if self.address_fields.is_empty() {
            return self.cell(dialect, "berth");
        }
        for field in self.address_fields {
            self.cell(dialect, &format!("berth_{field}"))?;
        }
        Ok(())
    }

    fn row(&mut self, dialect: Dialect, named: &[Named]) -> io::Result<()> {
        let separator = if dialect.is_csv { " " } else { "," };
        if self.address_fields.is_empty() {
            return self.cell(dialect, &pairs(named, separator));
        }
        for field in 0..self.address_fields.len() {
            let names: Vec<String> = named
                .iter()
                .filter(|one| one.mention.field == field)
                .map(names)
                .collect();
            self.cell(dialect, &names.join(separator))?;
        }
        Ok(())
    }

    fn cell(&mut self, dialect: Dialect, text: &str) -> io::Result<()> {
        self.output.write_all(&[dialect.delimiter])?;
        if text.as_bytes().contains(&dialect.delimiter) {
            write!(self.output, "\"{text}\"")
        } else if text.is_empty() && !dialect.is_csv {
            self.output.write_all(b"-")
        } else {
            self.output.write_all(text.as_bytes())
        }
    }

    /// A list, since addresses as keys would give a search index a field for each.
    fn member(&mut self, named: &[Named]) -> io::Result<()> {
        let mut before = ",\"berth\":[";
        for one in named {
            for Candidate { holder, is_certain } in &one.candidates {
                let address = one.mention.address;
                write!(
                    self.output,
                    r#"{before}{{"address":"{address}","name":"{}","certain":{is_certain}"#,
                    holder.name()
                )?;
                let field = self
                    .address_fields
                    .get(one.mention.field)
                    .map(|field| ("field", field.as_str()));
                for (key, value) in FACTS.into_iter().zip(holder.facts()).chain(field) {
                    if !value.is_empty() {
                        write!(self.output, ",\"{key}\":")?;
                        serde_json::to_writer(&mut self.output, value)?;
                    }
                }
                before = "},";
            }
        }
        self.output.write_all(b"}]")
    }
}

fn pairs(named: &[Named], separator: &str) -> String {
    let pair = |one: &Named| format!("{}={}", one.mention.address, names(one));
    Vec::from_iter(named.iter().map(pair)).join(separator)
}

fn names(named: &Named) -> String {
    let name = |candidate: &Candidate| {
        candidate.holder.name() + if candidate.is_certain { "" } else { "?" }
    };
    Vec::from_iter(named.candidates.iter().map(name)).join("|")
}
