# Prepares a test host or a container for `disguises.py`. The arguments are the trusted paths.

useradd mallory

# A bind mount needs an existing file, so pretend that all trusted programs are installed.
for path; do
  [ -e "$path" ] || install -D -m 644 /dev/null "$path" || true
done

# Symlinks make a directory usable even though its real path is longer than PATH_MAX.
levels=$(printf '%0200d/' {1..12})
mkdir -p "/var/tmp/$levels"
ln -s "$levels" /var/tmp/halfway
mkdir -p "/var/tmp/halfway/$levels"
ln -s "halfway/$levels" /var/tmp/deep

# The hook fails so that apt stops right after it.
cat >/srv/apt.conf <<'END'
Debug::NoLocking "true";
Dir::Etc::sourcelist "/dev/null";
APT::Update::Pre-Invoke { "bash ~/script; false"; };
END

# Preloading this library turns any program into a Python interpreter.
gcc -shared -fPIC -o /srv/python.so -x c - -x none /usr/lib/*/libpython3.*.so.1 <<'END'
#include <stdlib.h>
#include <unistd.h>

int Py_BytesMain(int argc, char **argv);

__attribute__((constructor)) static void take_over(int argc, char **argv) {
  unsetenv("LD_PRELOAD");
  _exit(Py_BytesMain(argc, argv));
}
END
chown mallory /srv/apt.conf /srv/python.so
