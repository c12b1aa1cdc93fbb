#![allow(clippy::unwrap_used)]
use super::*;
use crate::base::pattern::index::Index;
use crate::base::sample::Sample;
use fastrand::Rng;

/// The default of `tune.bufsize`.
const BUFFER_SIZE: usize = 16384;

fn is_match(pattern: &str, text: &str) -> Result<bool, MatchError> {
    Pattern::new(pattern, false).unwrap().is_match(text.as_bytes())
}

/// Like `is_match`, but applies `MAX_SEARCH_TIME` to CPU time, so that the machine's load has no effect.
fn is_match_in_cpu_time(pattern: &str, text: &str) -> Result<bool, MatchError> {
    let pattern = Pattern::new(pattern, false).unwrap();
    if let Ok(found) = pattern.search_quickly(text.as_bytes(), 0) {
        return Ok(found.is_some());
    }

    // This deadline only ends a search that would otherwise hang the test.
    let deadline = Deadline(coarse_time().unwrap() + 100 * MAX_SEARCH_TIME);
    let cpu_time = || Duration::from(ClockId::CLOCK_THREAD_CPUTIME_ID.now().unwrap());
    let start = cpu_time();
    let found = pattern.search_thoroughly(text.as_bytes(), 0, false, &deadline)?;
    if cpu_time() - start > MAX_SEARCH_TIME { Err(MatchError) } else { Ok(found.is_some()) }
}

fn fill_buffer(piece: &str) -> String {
    piece.repeat(BUFFER_SIZE / piece.len())
}

#[test]
fn ordinary_expressions_decide_on_a_full_buffer() {
    for (pattern, piece, matching_end) in [
        ("[a-z0-9_]+=(?!/)https?://", "a", "=http://"),
        (r"^((?:(?!;\s*secure).)*);$", "a", ";"),
        (r"^(?:[a-z]|-)+\d$", "a", "1"),
        (r"(.*)session=[^;]*;?(.*)", "s", "session="),
        (r".*(bot|crawler).*", "b", "bot"),
        (r"a=.*(bot|crawler)", "a=bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb", "bot"),
        (r"(.+)/(.+)\.(jpg|png)$", "/abcdefghi", ".png"),
        (r"(.*/)?(.*)\.(jpg|png)$", "/abcdefghi", ".png"),
        (r"/(.*)/(.*)/(.*)\.php$", "/a.", ".php"),
        (r"^(.*)/(.*)/(.*)\.php$", "/a.phpx", ".php"),
        (r"(?i)^/(.*)/(.*)\.(JPG|PNG)$", "/a.pngx", ".png"),
        (r"x(?:a|b)+\d", "a", "xa1"),
        (r"\s+$", " x", " "),
        (r"^(a)(?:a|%..)*\1!$", "a", "!"),
    ] {
        let text = fill_buffer(piece);
        assert_eq!(is_match_in_cpu_time(pattern, &text), Ok(false), "{pattern}");
        assert_eq!(is_match_in_cpu_time(pattern, &(text + matching_end)), Ok(true), "{pattern}");
    }
}

#[test]
fn a_long_text_after_the_last_possible_match_is_decided() {
    let rest = fill_buffer("/abcdefghij");
    for pattern in [r"^(.*)/(.*)/(.*)\.php", r"^/(.*)/(.*)/(.*)\.(php|asp)\b"] {
        let text = format!("/a/b/c.php{rest}");
        let groups = Pattern::new(pattern, false).unwrap().captures(text.as_bytes()).unwrap().unwrap();
        assert_eq!(groups.get(3, text.as_bytes()), Some(&b"c"[..]), "{pattern}");
        assert_eq!(is_match(pattern, &format!("/c.php{rest}")), Ok(false), "{pattern}");
    }
}

#[test]
fn nested_repetitions_are_decided() {
    let slug = "/blog/how-to-configure-a-load-balancer-for-websockets";
    assert_eq!(is_match("^/blog/([a-z0-9]+-?)+$", slug), Ok(true));
    assert_eq!(is_match("^/blog/([a-z0-9]+-?)+$", &format!("{slug}/cover.png")), Ok(false));
    assert_eq!(is_match(r"^(\w*\s?)*$|!", &format!("{}!", "a".repeat(50))), Ok(true));
    assert_eq!(is_match("^b|(a+)+$", &fill_buffer("aaaaaaaaaaaaaaaaaaaaa!")), Ok(false));
}

#[test]
fn a_large_expression_decides_on_a_long_document() {
    let random = &mut Rng::with_seed(1);
    let mut word = || (0..8).map(|_| format!(r"{}[\s'\x22]*", random.lowercase())).collect::<String>();
    let pattern = format!(r"(?i)\b(?:{}|drop\s+table)\b", Vec::from_iter((0..100).map(|_| word())).join("|"));
    let text = "Hello world, ".repeat(25_000);
    assert_eq!(is_match(&pattern, &text), Ok(false));
    assert_eq!(is_match(&pattern, &(text + "DROP TABLE")), Ok(true));
}

#[test]
fn runaway_backtracking_is_an_error() {
    assert_eq!(is_match(r"^(a+)+\1$", &format!("{}!", "a".repeat(50))), Err(MatchError));
    // No single attempt is long.
    assert_eq!(is_match(r"(a+)+\1$", &fill_buffer("aaaaaaaaaaaaaaa!").repeat(10)), Err(MatchError));
}

#[test]
fn known_faults_of_pcre2_hide_no_match() {
    for (pattern, text) in [
        (r"/admin[0-9]{0,2}/|/wp-login\.php", "/wp-login.php"),
        ("(sqlmap[/ ]{0,2}|nikto|masscan)", "Mozilla/5.0 (nikto/2.5)"),
        (r"(?:ab|b)\D{2}", "baa"),
        ("(aa|a){2,}+", "aa"),
        ("(?:b(?R)a|a+)", "baa"),
    ] {
        let groups = Pattern::new(pattern, false).unwrap().captures(text.as_bytes()).unwrap();
        assert!(groups.is_some(), "{pattern}");
        assert_eq!(
            groups.map(spans),
            Oracle::new(pattern, false).unwrap().search(text.as_bytes(), 0).unwrap()
        );
    }
}

#[test]
fn all_matches_are_visited() {
    let starts = |pattern: &str, text: &str| {
        let mut starts = Vec::new();
        let pattern = Pattern::new(pattern, false).unwrap();
        pattern.for_each_match(text.as_bytes(), |groups| starts.push(groups.span().start)).unwrap();
        starts
    };
    assert_eq!(starts("a+", "aab a"), [0, 4]);
    assert_eq!(starts("", "ab"), [0, 1, 2]);
    assert_eq!(starts(r"(?:[a-z]|-)+\d", &format!("a1 {}2 b3", fill_buffer("a"))), [0, 3, BUFFER_SIZE + 5]);
}

type Spans = Vec<Option<(usize, usize)>>;

fn spans(groups: Groups) -> Spans {
    let span = |number| groups.spans.get(number).filter(|span| **span != Groups::UNSET);
    (0..groups.count()).map(|number| span(number).map(|&[start, end]| (start, end))).collect()
}

/// PCRE2's interpreter, without its optimisations.
struct Oracle(pcre2::bytes::Regex);

impl Oracle {
    fn new(expression: &str, ignore_case: bool) -> Option<Self> {
        let options = "(*NO_JIT)(*NO_START_OPT)(*NO_AUTO_POSSESS)(*NO_DOTSTAR_ANCHOR)(*LIMIT_MATCH=20000)";
        let regex =
            pcre2::bytes::RegexBuilder::new().caseless(ignore_case).build(&format!("{options}{expression}"));
        regex.ok().map(Self)
    }

    fn search(&self, text: &[u8], start: usize) -> Result<Option<Spans>, pcre2::Error> {
        let mut groups = self.0.capture_locations();
        let found = self.0.captures_read_at(&mut groups, text, start)?;
        Ok(found.map(|_| (0..groups.len()).map(|number| groups.get(number)).collect()))
    }
}

const ATOMS: &str = r"a a a b b b A ab ba /a 1 / . . \. \d \D \w \W \s \S \h \V \n \x61 \x{62} \xe9 é [ab] [^a] [a-c] [A-b] []a]
    [a-] [^\W1] [\d/] [[:alpha:]] [^[:upper:]] [[:punct:]] [[a] - ] }";
const POSITIONS: &str = r"^ $ $ \b \B \A \z \Z (?i) (?-i) (?s) (?<=a) (?<!b/) (?<=a|bb?)";
const OPENINGS: &str = "( ( ( (?: (?: (?i: (?-i: (?<name> (?= (?!";
const QUANTIFIERS: &str = "* * + + ? ? *? +? ?? *+ ++ ?+ {2} {0,2} {0,2} {1,} {2,3}? {0} {2,}+";
/// Pieces beyond the common syntax, or that make nonsense of their neighbours.
const ODDITIES: &str =
    r"\1 (?R) (?1) (?>a|ab) (?x) (?m) (?#a) (*ACCEPT) \K \R \Q \E \c \ { {,1} [ [^ ) \x6 \p{L} [[:^lower:]]";

fn choose(random: &mut Rng, pieces: &'static str) -> &'static str {
    random.choice(pieces.split_whitespace().collect::<Vec<_>>()).unwrap()
}

fn random_expression(random: &mut Rng, depth: usize) -> String {
    let mut expression = String::new();
    for _ in 0..random.usize(1..6 - depth) {
        match random.u8(0..40) {
            0 => expression += choose(random, ODDITIES),
            1..5 => expression += choose(random, POSITIONS),
            5..10 => expression += "|",
            kind => {
                if kind < 18 && depth < 3 {
                    expression +=
                        &format!("{}{})", choose(random, OPENINGS), random_expression(random, depth + 1));
                } else {
                    expression += choose(random, ATOMS);
                }
                if random.u8(0..5) < 2 {
                    expression += choose(random, QUANTIFIERS);
                }
            }
        }
    }
    expression
}

/// `LB_REGEX_COUNT` sets the number of expressions, for a longer run.
#[test]
fn every_stage_and_the_index_agree_with_the_interpreter() {
    let count = std::env::var("LB_REGEX_COUNT").map_or(2000, |count| count.parse().unwrap());
    let mut matches = 0;
    for seed in 0..count {
        let random = &mut Rng::with_seed(seed);
        let expression = random_expression(random, 0);
        let ignore_case = random.u8(0..4) == 0;
        let Some(oracle) = Oracle::new(&expression, ignore_case) else { continue };
        let pattern = Pattern::new(&expression, ignore_case).unwrap();
        let mut index = Index::new("reg", ignore_case).unwrap();
        index.put(&expression.as_str().into(), 0, ()).unwrap();

        for length in (0..10).chain([20, 40]) {
            let text: Vec<u8> =
                (0..length).map(|_| random.choice(*b"aaaabbbbAB//1.- \n\r\xe9\xa0").unwrap()).collect();
            let start = random.usize(0..=length) * usize::from(random.u8(0..4) == 0);
            // The oracle gives up on runaway backtracking and endless recursion.
            let (Ok(expected), Ok(first)) = (oracle.search(&text, start), oracle.search(&text, 0)) else {
                continue;
            };
            let case = format!("seed {seed}: {expression} on \"{}\" from {start}", text.escape_ascii());

            if let Ok(found) = pattern.search_quickly(&text, start) {
                assert_eq!(found.map(spans), expected, "first stage, {case}");
            }
            let thorough =
                |needs_groups| pattern.search_thoroughly(&text, start, needs_groups, &Deadline::start());
            assert_eq!(thorough(true).unwrap().map(spans), expected, "later stages, {case}");
            assert_eq!(thorough(false).unwrap().is_some(), expected.is_some(), "later stages, {case}");
            assert_eq!(index.matches(&Sample::str(&text)), Ok(first.is_some()), "index, {case}");
            matches += u64::from(expected.is_some());
        }
    }
    assert!(matches > 2 * count, "{matches}");
}
