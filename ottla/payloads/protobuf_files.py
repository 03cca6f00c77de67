"""Reads the messages of a descriptor set, or of a `.proto` file."""

import importlib.util
import os
import subprocess
import sys
import tempfile
from pathlib import Path

from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.message import DecodeError

from ottla.common.text_files import TextFileError, read_text
from ottla.common.wording import human_size
from ottla.payloads.errors import PayloadError
from ottla.payloads.protobuf_json import MessageTypes

SET_BYTES_MAX = 32 << 20
COMPILE_S = 60.0
WRITE_A_SET = "`protoc --include_imports --descriptor_set_out=shop.binpb shop.proto`"


def read_message_types(path: Path) -> MessageTypes:
    """Read a file, which is compiled if its name ends with `.proto`. This blocks. Raises PayloadError."""
    try:
        if path.suffix.lower() == ".proto":
            data = _compile(path)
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
    return MessageTypes(files)


def _compile(path: Path) -> bytes:
    text = read_text(path)
    if importlib.util.find_spec("grpc_tools") is None:
        raise PayloadError(
            f"{path} needs a compiler: run `pip install 'ottla[protobuf]'`, or use a descriptor set from {WRITE_A_SET}"
        )
    folder = path.resolve().parent
    with tempfile.TemporaryDirectory() as temporary:
        # The compiler reads only UTF-8.
        source, output = Path(temporary) / "source" / path.name, Path(temporary) / "set"
        source.parent.mkdir()
        source.write_text(text, encoding="utf-8")
        # Imports are relative to a root that the file does not name. Packages bring files such as google/type/*.proto.
        roots = [source.parent, folder, *folder.parents, Path.cwd(), *filter(os.path.isdir, sys.path)]
        command = [sys.executable, "-P", "-m", "grpc_tools.protoc", *(f"--proto_path={root}" for root in roots)]
        command += ["--include_imports", f"--descriptor_set_out={output}", str(source)]
        try:
            done = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, timeout=COMPILE_S, check=False
            )
        except subprocess.TimeoutExpired:
            raise PayloadError(f"{path} was not compiled within {COMPILE_S:g} s: use a descriptor set") from None
        if done.returncode:
            problems = done.stderr.decode(errors="replace").replace(str(source), str(path)).strip()
            raise PayloadError(f"{path} does not compile: {problems}")
        return output.read_bytes()
