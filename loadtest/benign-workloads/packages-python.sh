# Installs a Python package in a virtual environment. Later runs use the downloaded wheel.
need python3
python3 -m venv venv
. venv/bin/activate
mkdir -p "$SHARED/wheels"
ls "$SHARED"/wheels/*.whl >/dev/null 2>&1 || pip -q download --no-deps -d "$SHARED/wheels" six ||
  skip "package registry is unreachable"
pip -q install --no-index "$SHARED"/wheels/*.whl
python -c 'import six; print(six.__version__)'
pip list
pip -q uninstall -y six
