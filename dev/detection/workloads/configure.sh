# Mimics a configure script, which compiles and runs many small test programs from heredocs.
repeatable=yes

work() {
  for header in stdio.h stdlib.h string.h unistd.h sys/epoll.h sys/event.h no_such.h; do
    cat >conftest.c <<END
#include <$header>
int main(void) { return 0; }
END
    if gcc -o conftest conftest.c 2>conftest.err && ./conftest; then
      echo "HAVE $header"
    else
      echo "no $header"
    fi >>config.log
    rm -f conftest*
  done
  uname -m >>config.log
  sed 's/^HAVE /#define HAVE_/' config.log >config.h
}
