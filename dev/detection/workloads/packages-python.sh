# Installs a Python package in a virtual environment.
repeatable=yes

work() {
  export PIP_DISABLE_PIP_VERSION_CHECK=1
  python3 -m venv venv
  . venv/bin/activate
  pip -q download --no-deps "$mirror/$(basename /var/cache/mirror/*.whl)"
  pip -q install --no-index --no-deps ./*.whl
  python -c 'import wheel; print(wheel.__version__)'
  pip list
  pip -q uninstall -y wheel
}
