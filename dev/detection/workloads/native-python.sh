# pip authenticates with .netrc, downloads a source package, and compiles its C extension.

prepare() {
  useradd -m ann
  echo 'machine packages.example.org login ann password example-only' |
    install -m 600 -o ann /dev/stdin /home/ann/.netrc
  mkdir speedups
  cat >speedups/setup.py <<'END'
from setuptools import Extension, setup

setup(name="speedups", ext_modules=[Extension("speedups", ["speedups.c"])], scripts=["check-speedups"])
END
  cat >speedups/speedups.c <<'END'
#include <Python.h>
static PyModuleDef module = {PyModuleDef_HEAD_INIT, "speedups"};
PyMODINIT_FUNC PyInit_speedups(void) { return PyModule_Create(&module); }
END
  printf '#!python\nimport speedups\n' >speedups/check-speedups
  publish speedups
}

work() {
  runuser -l ann -c "python3 -m venv venv &&
    venv/bin/pip -q install --no-index --find-links /usr/share/python-wheels $mirror/speedups.tar.gz &&
    venv/bin/check-speedups"
}
