# Builds and tests a Rust program with a dependency.
need cargo
cargo new --quiet --vcs none hello && cd hello
cat >>Cargo.toml <<'END'
itoa = "1"
END
cat >src/main.rs <<'END'
fn main() { println!("{}", itoa::Buffer::new().format(42)); }
#[test] fn adds() { assert_eq!(40 + 2, 42); }
END
cargo build --quiet --offline 2>/dev/null || cargo build --quiet
cargo test --quiet
cargo run --quiet
