# lighttpd serves Gitweb and Git's HTTP backend. A hook checks out each push and notifies a CI server.

prepare() {
  git init -q --bare -b main /var/lib/git/site.git
  git -C /var/lib/git/site.git config http.receivepack true
  install /dev/stdin /var/lib/git/site.git/hooks/post-receive <<'END'
#!/bin/sh -e
read -r old new reference
git --work-tree=/var/www/html checkout -qf main
curl -fsS -d "commit=$new" http://ci.example.org/build
END
  chown -R www-data: /var/lib/git /var/www/html
  cat >/etc/lighttpd/conf-enabled/50-git.conf <<'END'
server.modules += ("mod_setenv", "mod_cgi")
$HTTP["url"] =~ "^/(git|browse)" {
  alias.url = ("/git" => "/usr/lib/git-core/git-http-backend", "/browse" => "/usr/share/gitweb/gitweb.cgi")
  cgi.assign = ("" => "")
  setenv.set-environment = ("GIT_PROJECT_ROOT" => "/var/lib/git", "GIT_HTTP_EXPORT_ALL" => "1")
}
END
}

work() {
  systemctl start lighttpd
  eventually git clone -q http://server/git/site.git
  cd site
  echo welcome >news.html
  git add .
  git -c user.name=Ann -c user.email=ann@example.org commit -qm 'Add news'
  git push -q origin HEAD:main
  curl -fsS http://server/news.html | grep welcome
  curl -fsS 'http://server/browse?p=site.git;a=log' | grep 'Add news'
  curl -fsS 'http://server/browse?p=site.git;a=snapshot;h=main;sf=tgz' | tar -tz | grep news.html
}
