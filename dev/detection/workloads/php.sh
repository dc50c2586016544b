# A PHP-FPM application calls a web service, sends email and writes to its cache.
tolerated=Warning

prepare() {
  install -d -o www-data /var/www/shop/{cache,uploads}
  cat >/var/www/shop/order.php <<'END'
<?php
fsockopen('payments.example.org', 80) or die('no connection');
fsockopen('198.51.100.7', 80) or die('no connection');
mail('root', 'order', 'text');
file_put_contents('/var/www/shop/cache/page.php', '<?php');
echo 'done';
END
  cat >/var/www/shop/upload.php <<'END'
<?php
file_put_contents('/var/www/shop/uploads/photo.php', '<?php');
mail('root', 'order', 'text', [], '-f shop@example.org');
system('/usr/sbin/sendmail -t -i </dev/null; uname');
END
}

request() { # request PAGE
  SCRIPT_FILENAME=/var/www/shop/$1 REQUEST_METHOD=GET \
    timeout 60 cgi-fcgi -bind -connect /run/php/php8.4-fpm.sock
}

work() {
  systemctl start postfix php8.4-fpm
  request order.php | grep done
}

expected_rules=('Script written to a web root' 'Possible command injection in a network service')
attack() {
  systemctl start postfix php8.4-fpm
  request upload.php
}
