//! The `lb` program with its built-in modules.

fn main() -> std::process::ExitCode {
    lb::main()
}
