"""Mistakes within one line. Each function returns the changed words, or the same words if it does not apply."""
import re
import string

NUMBERS = ["0", "1", "-1", "60", "70000", "1.5", "10k", "5s", "5sec"]
FETCHES = [
    "src", "dst_port", "ssl_fc_sni", "req.ssl_sni", "req.len", "res.len", "path", "method", "hdr(host)", "req.body",
    "res.hdr(server)", "status", "be_name", "srv_name", "var(txn.name)",
]
FETCH = re.compile(r"(?<![\w.-])(src|path|url|method|status|hdr|ssl_fc|req\.|res\.)[\w.]*(\([^()]*\))?(?![\w-])")
CONFUSABLE = [
    ["frontend", "backend", "listen"],
    ["http", "tcp"],
    ["http-request", "http-response", "http-after-response"],
    ["tcp-request", "tcp-response"],
    ["connection", "session", "content"],
    ["http-check", "tcp-check"],
    ["httplog", "tcplog"],
    ["client", "server"],
    ["use_backend", "default_backend", "use-server"],
]


def misspell(rng, words):
    index = rng.randrange(len(words))
    letters = list(words[index])
    position = rng.randrange(len(letters))
    match rng.choice(["swap", "omit", "double", "replace"]):
        case "swap":
            letters.insert(position + 1, letters.pop(position))
        case "omit":
            del letters[position]
        case "double":
            letters.insert(position, letters[position])
        case "replace":
            letters[position] = rng.choice(string.ascii_lowercase)
    return [*words[:index], "".join(letters), *words[index + 1:]]


def omit_word(rng, words):
    index = rng.randrange(len(words))
    return words[:index] + words[index + 1:]


def truncate(rng, words):
    return words[:rng.randint(1, len(words))]


def add_word(rng, words):
    index = rng.randint(1, len(words))
    return [*words[:index], rng.choice(["on", "extra", words[index - 1]]), *words[index:]]


def move_word(rng, words):
    moved = list(words)
    word = moved.pop(rng.randrange(len(moved)))
    moved.insert(rng.randint(0, len(moved)), word)
    return moved


def omit_unit(rng, words):
    return replace_match(rng, words, r"(?<=\d)(ms|[smhdk])\b", "")


def omit_port(rng, words):
    return replace_match(rng, words, r":\d+\b", "")


def change_number(rng, words):
    return replace_match(rng, words, r"(?<= )\d+[a-z]*(?!\S)", rng.choice(NUMBERS))


def change_fetch(rng, words):
    return replace_match(rng, words, FETCH, rng.choice(FETCHES))


def confuse_keyword(rng, words):
    """Changes the kind of section, the mode, the side or the phase."""
    candidates = [(index, group) for index, word in enumerate(words[:2]) for group in CONFUSABLE if word in group]
    if not candidates:
        return words
    index, group = rng.choice(candidates)
    return [*words[:index], rng.choice(group), *words[index + 1:]]


def replace_match(rng, words, pattern, replacement):
    line = " ".join(words)
    matches = list(re.finditer(pattern, line))
    if not matches:
        return words
    match = rng.choice(matches)
    return (line[:match.start()] + replacement + line[match.end():]).split()


MISTAKES = [
    misspell, omit_word, truncate, add_word, move_word, omit_unit, omit_port, change_number, change_fetch,
    confuse_keyword,
]
