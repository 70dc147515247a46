"""Builds the Python client for pip (PEP 517 and PEP 660), with the standard library alone.

setuptools would have to be downloaded for each build, so the client could not be installed offline.
The wheel has quorate.py as a package, because type checkers use the stubs of packages only (PEP 561).
"""

import base64
import hashlib
import io
import os
import pathlib
import re
import tarfile
import zipfile
from typing import Dict, Optional

HERE = pathlib.Path(__file__).resolve().parent
VERSION = re.findall(r'^__version__ = "(.+)"', (HERE / "quorate.py").read_text("utf-8"), re.MULTILINE)[0]
NAME = f"quorate-{VERSION}"
AIO = "quorate/aio.py", "quorate/aio.pyi", "quorate/_transport.py"
METADATA = f"""Metadata-Version: 2.2
Name: quorate
Version: {VERSION}
Summary: A client for Quorate, a replicated key-value database
License: Apache-2.0
Project-URL: Source, https://github.com/quorate-db/quorate
Classifier: Programming Language :: Python :: 3
Classifier: Typing :: Typed
Requires-Python: >=3.8
Provides-Extra: aio
Requires-Dist: aiohttp>=3.8; extra == "aio"
""".encode()
WHEEL = b"Wheel-Version: 1.0\nGenerator: quorate\nRoot-Is-Purelib: true\nTag: py3-none-any\n"

Settings = Optional[Dict[str, object]]


def build_wheel(wheel_directory: str, config_settings: Settings = None,
                metadata_directory: Optional[str] = None) -> str:
    return _write_wheel(wheel_directory, {
        "quorate/__init__.py": (HERE / "quorate.py").read_bytes(),
        "quorate/__init__.pyi": (HERE / "quorate.pyi").read_bytes(),
        **{name: (HERE / name).read_bytes() for name in AIO},
        "quorate/py.typed": b"",
    })


def build_editable(wheel_directory: str, config_settings: Settings = None,
                   metadata_directory: Optional[str] = None) -> str:
    return _write_wheel(wheel_directory, {"quorate.pth": os.fsencode(HERE) + b"\n"})


def build_sdist(sdist_directory: str, config_settings: Settings = None) -> str:
    files = {name: (HERE / name).read_bytes()
             for name in ("pyproject.toml", "build_backend.py", "quorate.py", "quorate.pyi", *AIO)}
    filename = f"{NAME}.tar.gz"
    with tarfile.open(os.path.join(sdist_directory, filename), "w:gz") as archive:
        for name, data in {**files, **_license(), "PKG-INFO": METADATA}.items():
            entry = tarfile.TarInfo(f"{NAME}/{name}")
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return filename


def _license() -> Dict[str, bytes]:
    """Returns the license file of a source distribution or of the repository, if there is one."""
    for directory in HERE, HERE.parent.parent:
        if (directory / "LICENSE").is_file():
            return {"LICENSE": (directory / "LICENSE").read_bytes()}
    return {}


def _write_wheel(directory: str, files: Dict[str, bytes]) -> str:
    info = {"METADATA": METADATA, "WHEEL": WHEEL, **_license()}
    files = {**files, **{f"{NAME}.dist-info/{name}": data for name, data in info.items()}}
    record = f"{NAME}.dist-info/RECORD"
    rows = [f"{name},sha256={_digest(data)},{len(data)}\n" for name, data in files.items()]
    files[record] = "".join(rows + [f"{record},,\n"]).encode()
    filename = f"{NAME}-py3-none-any.whl"
    with zipfile.ZipFile(os.path.join(directory, filename), "w") as archive:
        for name, data in files.items():
            entry = zipfile.ZipInfo(name)  # with a fixed date, so that builds are reproducible
            entry.external_attr = 0o100644 << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED)
    return filename


def _digest(data: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
