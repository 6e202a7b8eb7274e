//! The program `ringfort`; everything is in the library.

fn main() -> std::process::ExitCode {
    ringfort::main()
}
