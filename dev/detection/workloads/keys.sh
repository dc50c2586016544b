# Creates and inspects an SSH key and a certificate, then encrypts and decrypts a file.
repeatable=yes

work() {
  ssh-keygen -q -t ed25519 -N '' -C benign -f id_ed25519
  ssh-keygen -l -f id_ed25519.pub
  openssl req -x509 -newkey rsa:2048 -nodes -days 1 -subj /CN=localhost -keyout key.pem \
    -out certificate.pem 2>/dev/null
  openssl x509 -in certificate.pem -noout -subject -enddate
  openssl enc -aes-256-cbc -pbkdf2 -pass pass:benign -in certificate.pem -out sealed
  openssl enc -d -aes-256-cbc -pbkdf2 -pass pass:benign -in sealed | cmp - certificate.pem
}
