//! Guesses what a column means from single words in its header. The guesses decide whether an
//! unknown column is refused, and which mapping is advised.

use super::Heading;

/// Words that mark a column as the start of an address range.
const START_WORDS: &str = "start first from begin lower low min von erste anfang 起始 开始";
/// Words that mark a column as the end of an address range.
const END_WORDS: &str = "end last to stop until upper high max bis letzte ende fin 结束 终止";
const GATEWAY_WORDS: &str = "gateway gw router 网关";
const STATUS_WORDS: &str = "status state lifecycle 状态";
const IDENTIFIER_WORDS: &str = "id no nr row vlan vid revision 序号 编号";
/// Words that suggest that a column keeps some of a subnet's addresses for other hosts.
const RESTRICTION_WORDS: &str = "dhcp reserved reservation reservations exclude excluded \
    exclusion exclusions blocked 保留 预留 排除";
/// Only this many characters of a header are searched for words.
const SEARCHED_CHARS_MAX: usize = 100;

impl Heading {
    pub fn names_a_start(&self) -> bool {
        self.has_word(START_WORDS)
    }

    pub fn names_an_end(&self) -> bool {
        self.has_word(END_WORDS)
    }

    pub fn names_a_gateway(&self) -> bool {
        self.has_word(GATEWAY_WORDS)
    }

    pub fn names_a_status(&self) -> bool {
        self.has_word(STATUS_WORDS)
    }

    /// Returns true if the column's numbers identify something, and so count no addresses.
    pub fn names_an_identifier(&self) -> bool {
        self.text == "#" || self.has_word(IDENTIFIER_WORDS)
    }

    pub fn names_a_restriction(&self) -> bool {
        self.has_word(RESTRICTION_WORDS)
    }

    /// Returns true if the header contains one of the space-separated `words`. Chinese has no
    /// spaces, so a Chinese word may be part of a longer word.
    fn has_word(&self, words: &str) -> bool {
        let spaced = spaced_lowercase(&self.text);
        words.split(' ').any(|word| {
            if word.is_ascii() {
                spaced.split(' ').any(|part| part == word)
            } else {
                spaced.contains(word)
            }
        })
    }
}

/// Separates the words of a header by spaces. For example, "RangeEnd" and "range_end" both become
/// "range end".
fn spaced_lowercase(text: &str) -> String {
    let mut spaced = String::new();
    let mut previous = ' ';
    for letter in text.chars().take(SEARCHED_CHARS_MAX) {
        if !letter.is_alphabetic() || letter.is_uppercase() && previous.is_lowercase() {
            spaced.push(' ');
        }
        if letter.is_alphabetic() {
            spaced.extend(letter.to_lowercase());
        }
        previous = letter;
    }
    spaced
}
