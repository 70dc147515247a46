"""Tests of the ways to install the client, and of its stubs. They need git and mypy, and no network."""

import ast
import inspect
import os
import pathlib
import shutil
import subprocess
import sys
import tempfile
import unittest

import build_backend
import quorate

HERE = pathlib.Path(__file__).resolve().parent
PROGRAM = """
import datetime
from quorate import Client, ConditionFailed, aio

with Client() as db, db.lock("k", ttl=datetime.timedelta(seconds=5), wait="1m") as lock:
    try:
        version: int = lock.put("k", db.get("k").value.upper(), ttl="1h")
        db.txn({"op": "delete", "key": item.key} for item in db.scan(prefix="a"))
    except ConditionFailed as e:
        print(e.failed_guard, lock.held)
    db.put("k", 5)  # wrong
    db.get("k").value + "text"  # wrong
    db.scan(prefx="a")  # wrong

async def main() -> None:
    async with aio.Client() as db, db.lock("k") as lock:
        print([item.value async for item in lock.scan(prefix="a")], (await db.lease("app", 5)).id)
        await lock.put("k", 5)  # wrong
        db.get("k").value  # wrong
"""


class Test(unittest.TestCase):
    def setUp(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.dir = pathlib.Path(directory.name)

    def call(self, *args, status=0):
        env = {name: value for name, value in os.environ.items() if not name.startswith(("PIP_", "GIT_", "PYTHONPATH"))}
        env.update(PIP_CONFIG_FILE=os.devnull, PIP_NO_INDEX="1", PIP_NO_CACHE_DIR="1", PYTHONDONTWRITEBYTECODE="1")
        done = subprocess.run(args, cwd=self.dir, env=env, capture_output=True, text=True)
        self.assertEqual(done.returncode, status, f"{args}\n{done.stdout}{done.stderr}")
        return done.stdout

    def test_install(self):
        self.call(sys.executable, "-m", "venv", "env")
        python = self.dir / "env" / "bin" / "python"
        self.call(python, "-m", "pip", "wheel", HERE)
        shutil.copytree(HERE, self.dir / "repository" / "clients" / "python")
        git = ["git", "-C", "repository", "-c", "user.name=test", "-c", "user.email=test@example.invalid"]
        for command in ["init"], ["add", "."], ["commit", "--no-gpg-sign", "-m", "test"]:
            self.call(*git, *command)
        sources = [
            ["-e", HERE],
            [HERE],
            [f"git+{self.dir.as_uri()}/repository#subdirectory=clients/python"],
            [build_backend.build_sdist(str(self.dir))],
            list(self.dir.glob("*.whl")),
        ]
        for source in sources:
            self.call(python, "-m", "pip", "install", "--force-reinstall", *source)
            path = self.call(python, "-c", "import quorate; quorate.Client().close(); print(quorate.__file__)")
            self.assertEqual("site-packages" in path, "-e" not in source, path)
            error = self.call(python, "-c", "try: import quorate.aio\nexcept ImportError as e: print(e)")
            self.assertIn("needs aiohttp", error)

        (self.dir / "program.py").write_text(PROGRAM)
        report = self.call("mypy", "--strict", "--python-executable", python, "program.py", status=1)
        refused = {int(line.split(":")[1]) for line in report.splitlines() if ": error:" in line}
        self.assertEqual(refused, {n for n, line in enumerate(PROGRAM.split("\n"), 1) if "# wrong" in line}, report)

    def test_copy(self):
        shutil.copy(HERE / "quorate.py", self.dir)
        self.call(sys.executable, "-S", "-c", "from quorate import Client; Client('127.0.0.1:1').close()")

    def test_stubs_agree(self):
        """The stubs have every public class, method, field and parameter, with the same defaults."""
        stubs = {node.name: node for node in ast.parse((HERE / "quorate.pyi").read_text()).body
                 if isinstance(node, ast.ClassDef)}
        classes = {name: c for name, c in vars(quorate).items() if inspect.isclass(c) and not name.startswith("_")}
        self.assertEqual(stubs.keys(), classes.keys())
        for name, stub in stubs.items():
            fields = [node.target.id for node in stub.body if isinstance(node, ast.AnnAssign)]
            methods = {node.name: node.args for node in stub.body if isinstance(node, ast.FunctionDef)}
            real = classes[name]
            if hasattr(real, "_fields"):
                self.assertEqual(tuple(fields), real._fields)
            inherited = dir(real.__bases__[-1]) if name != "Client" else ()
            public = {member for member in vars(real) if member[0] != "_" and member not in inherited}
            self.assertLessEqual(public, {*fields, *methods}, name)
            for method, declared in methods.items():
                function = getattr(real, method)
                self.compare(declared, inspect.getfullargspec(inspect.unwrap(getattr(function, "fget", function))))

    def test_stubs_of_aio_agree(self):
        """The classes of quorate.aio have the methods of those in quorate, with the same parameters."""
        def methods(path):
            return {(cls.name, node.name.replace("__a", "__")): ast.dump(node.args) if node.name != "transact" else ""
                    for cls in ast.parse((HERE / path).read_text()).body
                    if isinstance(cls, ast.ClassDef) and cls.name in ("Client", "Lock", "Lease")
                    for node in cls.body if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef))}

        self.assertEqual(methods("quorate/aio.pyi"), methods("quorate.pyi"))

    def compare(self, declared, real):
        self.assertEqual([arg.arg for arg in declared.args], real.args)
        self.assertEqual(tuple(map(ast.literal_eval, declared.defaults)), real.defaults or ())
        keywords = {arg.arg: ast.literal_eval(value) for arg, value in zip(declared.kwonlyargs, declared.kw_defaults)}
        named = {name: value for name, value in keywords.items() if value is not ... or not real.varkw}
        self.assertEqual(named, real.kwonlydefaults or {})
