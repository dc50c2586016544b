//! Compiles the .proto files without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = [
        "falco/outputs.proto",
        "falco/version.proto",
        "tiercel/v1/alert.proto",
        "tiercel/v1/bundle.proto",
        "tiercel/v1/ingest.proto",
        "tiercel/v1/journal.proto",
        "tiercel/v1/raft.proto",
        "tiercel/v1/request.proto",
        "tiercel/v1/response.proto",
    ];
    let descriptors = protox::compile(files, ["proto"])?;
    // Use ordered maps so that equal messages encode to identical bytes on every machine.
    tonic_prost_build::configure()
        .bytes(".")
        .btree_map(".")
        .boxed(".tiercel.v1.Alert.response")
        .compile_fds(descriptors)?;
    println!("cargo::rerun-if-changed=proto");
    Ok(())
}
