# An administrator installs a Perl module with cpanm, which downloads, compiles and tests it.

prepare() {
  mkdir -p Shop/t
  echo 'use ExtUtils::MakeMaker; WriteMakefile(NAME => "Shop", VERSION => 1, EXE_FILES => ["shop"]);' \
    >Shop/Makefile.PL
  echo 'package Shop; require XSLoader; XSLoader::load(); 1;' >Shop/Shop.pm
  printf '#include "%s.h"\n' EXTERN perl XSUB >Shop/Shop.xs
  printf '\nMODULE = Shop PACKAGE = Shop\n' >>Shop/Shop.xs
  echo 'use Test::More tests => 1; use_ok("Shop");' >Shop/t/load.t
  printf '#!/usr/bin/perl\nuse Shop;\n' >Shop/shop
  publish Shop
}

work() {
  cpanm --verbose "$mirror/Shop.tar.gz"
  /usr/local/bin/shop
}
