"""Reads the messages of descriptor sets and `.proto` files."""

import importlib.util
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from google.protobuf.message import DecodeError

from ottla.common.text_files import TextFileError, read_text
from ottla.common.wording import human_size
from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_json import MessageTypes

SET_BYTES_MAX = 32 << 20
COMPILE_S = 60.0
WRITE_A_SET = "`protoc --include_imports --descriptor_set_out=shop.binpb shop.proto`"
PROBLEMS_SHOWN = 10
_IMPORT = re.compile(r"""\bimport[ \t]+(?:public |weak |option )?[ \t]*["']([\w./-]{1,200})["']""")
_PACKAGE = re.compile(r"\bpackage[ \t]+([\w.]{1,200})[ \t]*;")


def read_message_types(*paths: Path, roots: Sequence[Path] = ()) -> MessageTypes:
    """Read files, and compile those whose names end with `.proto`. This blocks. Raises PayloadError.

    Args:
        roots: The folders in which imports are looked up first.
    """
    return MessageTypes(*(_read_set(path, roots) for path in paths))


def _read_set(path: Path, roots: Sequence[Path]) -> list[FileDescriptorProto]:
    try:
        if path.suffix.lower() == ".proto":
            data = _compile(path, roots)
        else:
            with path.open("rb") as file:
                data = file.read(SET_BYTES_MAX + 1)
        if len(data) > SET_BYTES_MAX:
            raise PayloadError(f"{path} is larger than the limit of {human_size(SET_BYTES_MAX)}")
        files = list(FileDescriptorSet.FromString(data).file)
    except OSError as error:
        raise PayloadError(f"{path} cannot be read: {error.strerror}") from None
    except TextFileError as error:
        raise PayloadError(str(error)) from None
    except DecodeError:
        files = []
    if not files:
        raise PayloadError(f"{path} is neither a .proto file nor a descriptor set, as {WRITE_A_SET} writes it")
    return files


def _compile(path: Path, given_roots: Sequence[Path] = ()) -> bytes:
    # The compiler takes any bytes in a comment.
    text = read_text(path, errors="surrogateescape")
    if importlib.util.find_spec("grpc_tools") is None:
        raise PayloadError(
            f"{path} needs a compiler: run `pip install 'ottla[protobuf]'`, or use a descriptor set from {WRITE_A_SET}"
        )
    with tempfile.TemporaryDirectory() as temporary:
        # The compiler does not read UTF-16. Under its own name, the copy would hide an import.
        source, output = Path(temporary) / "source" / f"given-{path.name}", Path(temporary) / "set"
        source.parent.mkdir()
        source.write_text(text, encoding="utf-8", errors="surrogateescape")
        # Packages bring files such as google/type/*.proto.
        roots = [source.parent, *given_roots, *_likely_roots(path.resolve(), text), *filter(os.path.isdir, sys.path)]
        command = [sys.executable, "-P", "-m", "grpc_tools.protoc", *(f"--proto_path={root}" for root in roots)]
        command += ["--include_imports", f"--descriptor_set_out={output}", str(source)]
        try:
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, timeout=COMPILE_S, check=False
            )
        except subprocess.TimeoutExpired:
            raise PayloadError(f"{path} was not compiled within {COMPILE_S:g} s: use a descriptor set") from None
        if done.returncode:
            problems = done.stderr.decode(errors="replace").replace(str(source), str(path))
            raise _compile_error(path, problems.replace(source.name, path.name))
        return output.read_bytes()


def _likely_roots(path: Path, text: str) -> list[Path]:
    """Imports are relative to a root that a file does not name. Return the candidates, the most likely first."""
    imports = _IMPORT.findall(text)
    package = tuple(match[1].split(".")) if (match := _PACKAGE.search(text)) else ()

    def evidence(root: Path) -> tuple[int, bool]:
        found = sum(root / name != path and (root / name).is_file() for name in imports)
        return found, bool(package) and root.joinpath(*package) == path.parent

    return sorted([*path.parents, Path.cwd()], key=evidence, reverse=True)


def _compile_error(path: Path, problems: str) -> PayloadError:
    lines = [line for line in problems.splitlines() if ": warning: " not in line][:PROBLEMS_SHOWN]
    if "File not found" in problems or "recursively imports" in problems:
        lines.append(
            "Name the folder in which the paths of the imports begin with --proto-path, or use a descriptor set from "
            f"`buf build -o shop.binpb` or {WRITE_A_SET}"
        )
    return PayloadError(f"{path} does not compile: " + "\n".join(lines))
