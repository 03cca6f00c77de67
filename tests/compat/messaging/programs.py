"""Builds the programs of docs/guides/grpc.md verbatim, as documented."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from tests.compat.clients.programs import BUILD_S, ROOT, fetch, go, node, tool

HERE = Path(__file__).parent
PROXIES = ROOT / "tests" / "compat" / "proxies"
PAGE = ROOT / "docs/guides/grpc.md"
PROTO = ROOT / "proto"


class Programs(NamedTuple):
    """Commands, to be run in the folder with an address and a topic.

    source: the publisher's file. rebuild: the commands that compile it after a change.
    """

    folder: Path
    publish: Sequence[str]
    consume: Sequence[str]
    source: str
    rebuild: Sequence[Sequence[str | Path]] = ()


def blocks(language: str) -> list[str]:
    """All code of a language, in the order of the page."""
    found = re.findall(rf"^```{language}\n(.*?)^```", PAGE.read_text("utf-8"), re.DOTALL | re.MULTILINE)
    assert found, language
    return found


def _write(folder: Path, language: str, *names: str) -> None:
    # Later code blocks of the page may be fragments rather than whole programs.
    for name, code in zip(names, blocks(language)[: len(names)], strict=True):
        target = folder / name
        target.parent.mkdir(parents=True, exist_ok=True)
        target.write_text(code, "utf-8")


def _run(command: Sequence[str | Path], folder: Path, **environment: str) -> None:
    variables = os.environ | environment
    subprocess.run(command, cwd=folder, env=variables, check=True, timeout=BUILD_S)


def in_python(folder: Path) -> Programs:
    """Build the Python programs. They use only the code that the page's command generates, not Ottla's package."""
    shutil.copytree(PROTO, folder / "proto")
    protos = [str(each.relative_to(ROOT)) for each in PROTO.glob("ottla/v1/*.proto")]
    made = ["-Iproto", "--python_out=.", "--grpc_python_out=."]
    _run([sys.executable, "-m", "grpc_tools.protoc", *made, *protos], folder)
    _write(folder, "python", "publish.py", "consume.py")
    return Programs(folder, [sys.executable, "publish.py"], [sys.executable, "consume.py"], "publish.py")


def in_node(folder: Path) -> Programs:
    """Set up the JavaScript programs, which load the .proto files at run time."""
    command = node(PROXIES / "node", folder)
    shutil.copytree(PROTO, folder / "proto")
    _write(folder, "javascript", "publish.mjs", "consume.mjs")
    return Programs(folder, [*command, "publish.mjs"], [*command, "consume.mjs"], "publish.mjs")


def in_typescript(folder: Path) -> Programs:
    """Build the Connect-ES programs. tsc checks the types and emits JavaScript that runs on any Node version."""
    command = node(HERE / "connect", folder)
    shutil.copytree(PROTO, folder / "proto")
    _write(folder, "typescript", "publish.ts", "consume.ts")
    binaries = folder / "node_modules" / ".bin"
    plugin = '{"version":"v2","plugins":[{"local":"protoc-gen-es","out":".","opt":"import_extension=js"}]}'
    assert plugin in PAGE.read_text("utf-8")
    buf = Path(sys.executable).with_name("buf")
    path = f"{binaries}:{os.environ['PATH']}"
    _run([buf, "generate", "proto", "--template", plugin], folder, PATH=path)
    tsc = [str(binaries / "tsc"), "--strict", "--module", "nodenext", "--target", "es2023", "--skipLibCheck"]
    _run([*tsc, "publish.ts", "consume.ts"], folder)
    return Programs(folder, [*command, "publish.js"], [*command, "consume.js"], "publish.ts", [[*tsc, "publish.ts"]])


def in_go(folder: Path) -> Programs:
    """Build the Go programs, with code that buf generates."""
    shutil.copytree(PROXIES / "go", folder, dirs_exist_ok=True)
    shutil.copytree(PROTO, folder / "proto")
    for package in ("protobuf/cmd/protoc-gen-go", "grpc/cmd/protoc-gen-go-grpc"):
        go(folder, f"google.golang.org/{package}", folder / Path(package).name)
    _write(folder, "yaml", "buf.gen.yaml")
    _write(folder, "go", "publish.go", "consume.go")
    buf = Path(sys.executable).with_name("buf")
    _run([buf, "generate", "proto"], folder, PATH=f"{folder}:{os.environ['PATH']}")
    publish, consume = (go(folder, f"{name}.go", folder / name) for name in ("publish", "consume"))
    return Programs(folder, publish, consume, "publish.go", [["go", "build", "publish.go"]])


def in_java(folder: Path) -> Programs:
    """Build the Java programs with Maven's protobuf plugin."""
    shutil.copytree(HERE / "java", folder, dirs_exist_ok=True)
    shutil.copytree(PROTO, folder / "proto")
    jars = "-DoutputDirectory=jars"
    fetch(["mvn", "-q", "-B", "generate-sources", "dependency:copy-dependencies", jars], folder)
    sources = "src/main/java"
    _write(folder, "java", f"{sources}/Publish.java", f"{sources}/Consume.java")
    made = [*folder.glob("target/generated-sources/**/*.java"), *folder.glob(f"{sources}/*.java")]
    _run([tool("javac"), "-nowarn", "-d", "classes", "-cp", "jars/*", *made], folder)
    command = [tool("java"), "-Xmx256m", "-cp", "classes:jars/*"]
    source = f"{sources}/Publish.java"
    rebuild = [tool("javac"), "-d", "classes", "-cp", "classes:jars/*", source]
    return Programs(folder, [*command, "Publish"], [*command, "Consume"], source, [rebuild])


def in_rust(folder: Path) -> Programs:
    """Build the Rust programs with tonic, using the protoc of grpcio-tools."""
    shutil.copytree(HERE / "rust", folder, dirs_exist_ok=True)
    shutil.copytree(PROTO, folder / "proto")
    _write(folder, "rust", "build.rs", "src/bin/publish.rs", "src/bin/consume.rs")
    fetch(["cargo", "fetch", "--quiet"], folder)
    protoc = folder / "protoc"
    protoc.write_text(f'#!/bin/sh\nexec {sys.executable} -m grpc_tools.protoc "$@"\n', "utf-8")
    protoc.chmod(0o755)
    variables = [f"PROTOC={protoc}", "CARGO_PROFILE_DEV_DEBUG=false", "CARGO_INCREMENTAL=0"]
    build = ["env", *variables, "cargo", "build", "--quiet", "--target-dir", "target"]
    _run(build, folder)
    rebuild = [*build, "--features", "tonic/tls-ring", "--bin", "publish"]
    return Programs(folder, ["target/debug/publish"], ["target/debug/consume"], "src/bin/publish.rs", [rebuild])


def in_cpp(folder: Path) -> Programs:
    """Build the C++ programs with Debian's gRPC. Skips if it is not installed."""
    protoc, plugin, compiler = tool("protoc"), tool("grpc_cpp_plugin"), tool("g++")
    shutil.copytree(PROTO, folder / "proto")
    _write(folder, "cpp", "publish.cc", "consume.cc")
    protos = [f"proto/ottla/v1/{each}.proto" for each in ("common", "log", "messaging")]
    made = ["-Iproto", "--cpp_out=.", "--grpc_out=.", f"--plugin=protoc-gen-grpc={plugin}"]
    _run([protoc, *made, *protos], folder)
    # Both programs need the generated code: it is compiled once.
    sources = [each.relative_to(folder) for each in folder.glob("ottla/v1/*.cc")]
    _run([compiler, "-std=c++17", "-I.", "-c", *sources], folder)
    objects = [each.relative_to(folder) for each in folder.glob("*.o")]
    libraries = subprocess.check_output(
        [tool("pkg-config"), "--cflags", "--libs", "grpc++", "protobuf"], text=True
    ).split()
    builds: list[list[str | Path]] = [
        [compiler, "-std=c++17", "-I.", f"{name}.cc", *objects, *libraries, "-o", name]
        for name in ("publish", "consume")
    ]
    for build in builds:
        _run(build, folder)
    return Programs(folder, ["./publish"], ["./consume"], "publish.cc", builds[:1])


def in_ruby(folder: Path) -> Programs:
    """Set up the Ruby programs. Skips without the gems grpc and grpc-tools, or Debian's packages of them."""
    ruby, protoc = tool("ruby"), tool("grpc_tools_ruby_protoc")
    shutil.copytree(PROTO, folder / "proto")
    _write(folder, "ruby", "publish.rb", "consume.rb")
    protos = [each.relative_to(folder) for each in folder.glob("proto/ottla/v1/*.proto")]
    _run([protoc, "-Iproto", "--ruby_out=.", "--grpc_out=.", *protos], folder)
    return Programs(folder, [ruby, "-I.", "publish.rb"], [ruby, "-I.", "consume.rb"], "publish.rb")


def in_php(folder: Path) -> Programs:
    """Set up the PHP programs, which use HTTP."""
    php = tool("php")
    folder.mkdir()
    _write(folder, "php", "publish.php", "consume.php")
    return Programs(folder, [php, "publish.php"], [php, "consume.php"], "publish.php")


def in_csharp(folder: Path) -> Programs:
    """Build the C# programs, which need no packages."""
    folder.mkdir()
    _write(folder, "csharp", "publish.cs", "consume.cs")
    dotnet = tool("dotnet")
    # Disable the compiler's build servers, which would outlive the test.
    alone = ["env", "MSBUILDDISABLENODEREUSE=1", "UseSharedCompilation=false", f"HOME={folder}"]
    names = ("publish", "consume")
    builds = [[*alone, dotnet, "build", "-nologo", "-v", "q", f"{name}.cs", "-o", f"made/{name}"] for name in names]
    for build in builds:
        _run(build, folder)
    publish, consume = ([dotnet, f"made/{name}/{name}.dll"] for name in names)
    return Programs(folder, publish, consume, "publish.cs", builds[:1])
