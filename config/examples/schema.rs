//! Prints the RelaxNG schema of `cluster.conf`: `cargo run -p belay-config --example schema`.

fn main() {
    print!("{}", belay_config::relax_ng());
}
