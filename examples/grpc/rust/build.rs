fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files = protox::compile(["ottla/v1/messaging.proto"], ["../../../proto"])?;
    Ok(tonic_prost_build::configure().build_server(false).compile_fds(files)?)
}
