name: toolchains
description: Installs the versions of Go, Java, Maven, Node and Rust that tests/needs.py requires.
runs:
  using: composite
  steps:
    - uses: actions/setup-go@d8cbb8045d7f43706b9177cceb36c1f91a6644d5 # v7.1.0
      with:
        go-version: "1.27"
        cache: false
    - uses: actions/setup-java@d1374f8ac74474200d16ef8ecee22c7ae7a51880 # v6.3.0
      with:
        distribution: temurin
        java-version: "25"
    - uses: actions/setup-node@8fccf151e3ba8038c300f83b40c8fd1e94f9c5ce # v7.2.0
      with:
        node-version: "26"
        package-manager-cache: false
    # The runner's Maven downloads the newer one. Rust's own folder is on the PATH, since root has no rustup toolchain.
    - shell: bash
      run: | # zizmor: ignore[github-env] both paths are fixed
        mvn --batch-mode --quiet dependency:copy -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin \
          -DoutputDirectory="$RUNNER_TEMP"
        tar --extract --file "$RUNNER_TEMP/apache-maven-3.10.3-bin.tar.gz" --directory "$RUNNER_TEMP"
        echo "$RUNNER_TEMP/apache-maven-3.10.3/bin" >> "$GITHUB_PATH"
        rustup toolchain install 1.100 --profile minimal --no-self-update
        dirname "$(rustup which --toolchain 1.100 cargo)" >> "$GITHUB_PATH"
