# A provisioning job installs a Perl module with cpanm, which downloads, compiles and tests it. The
# module adds a program to /usr/local/bin, as a malicious one could, so the job has to be declared.
tolerated=Warning
alerts_max=2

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
  add_job provision "HOME=/root cpanm --verbose $mirror/Shop.tar.gz"
}

work() {
  run_job provision
  /usr/local/bin/shop
}
