//! String converters (manual 7.3.1).

use super::{Converter, Entry, converter};
use crate::language::Type::{Any, Bin, Bool, Sint, Str};

#[rustfmt::skip]
pub(super) const CONVERTERS: &[Entry<Converter>] = &[
    converter("add_item", "string,string[,string]", Str, Str, "Appends an item to a delimited list."),
    converter("concat", "[string,string,string]", Str, Str, "Appends a string, a variable and another string."),
    converter("cut_crlf", "", Str, Str, "Truncates the input at the first CR or LF."),
    converter("field", "integer,string[,integer]", Str, Str, "Splits the input at delimiters and returns the field with the given index."),
    converter("has_ctl", "[string]", Bin, Bool, "True if the input contains a control character."),
    converter("host_only", "", Str, Str, "Removes the port from a Host header value."),
    converter("iif", "string,string", Bool, Str, "Returns the first argument if the input is true, otherwise the second."),
    converter("json", "string", Str, Str, "Escapes the input for use in a JSON string."),
    converter("json_query", "string[,string]", Str, Any, "Extracts a value from a JSON document by JSON path."),
    converter("language", "string[,string]", Str, Str, "Selects the listed language that an Accept-Language header ranks highest."),
    converter("lower", "", Str, Str, "Converts to lower case."),
    converter("ltrim", "string", Str, Str, "Strips the given leading characters."),
    converter("param", "string[,string]", Str, Str, "Extracts a named parameter from a delimited list of key=value pairs."),
    converter("port_only", "", Str, Sint, "Extracts the port from a Host header value."),
    converter("regsub", "regex,string[,string]", Str, Str, "Replaces matches of a regular expression."),
    converter("reverse", "", Str, Str, "Reverses a string."),
    converter("reverse_dom", "", Str, Str, "Reverses the order of the labels in a domain name."),
    converter("rtrim", "string", Str, Str, "Strips the given trailing characters."),
    converter("strcmp", "variable", Str, Sint, "Compares the input with a variable; returns a negative number, zero or a positive number."),
    converter("tr", "string,string[,string]", Bin, Bin, "Replaces or deletes bytes, like the Unix program."),
    converter("upper", "", Str, Str, "Converts to upper case."),
    converter("url_dec", "[integer]", Str, Str, "Decodes a percent-encoded string."),
    converter("url_enc", "string", Str, Str, "Percent-encodes a string."),
    converter("word", "integer,string[,integer]", Str, Str, "Splits the input at delimiters and returns the non-empty field with the given index."),
];
