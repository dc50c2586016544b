# Builds, tests, installs and packages a C program with a library.
repeatable=yes

work() {
  mkdir src && cd src
  printf 'int sum(int a, int b);\n' >sum.h
  printf '#include "sum.h"\nint sum(int a, int b) { return a + b; }\n' >sum.c
  printf '#include <stdio.h>\n#include "sum.h"\nint main(void) { printf("%%d\\n", sum(40, 2)); return 0; }\n' >main.c
  cat >Makefile <<'END'
PREFIX ?= /usr/local
app: main.o libsum.a
	$(CC) -o $@ main.o -L. -lsum
libsum.a: sum.o
	ar rcs $@ $^
%.o: %.c sum.h
	$(CC) -O2 -Wall -c -o $@ $<
check: app
	test "$$(./app)" = 42
install: app
	install -D -m 755 app $(DESTDIR)$(PREFIX)/bin/app
clean:
	rm -f app *.o *.a
END
  make -j2 check
  make install DESTDIR="$workdir/root"
  make clean
  tar -C "$workdir/root" -czf "$workdir/app.tar.gz" .
}
