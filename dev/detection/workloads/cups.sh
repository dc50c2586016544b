# CUPS accepts a job over IPP, converts it with its filters, and sends it to a network printer.

prepare() { systemd-run socat -u TCP-LISTEN:9100,fork CREATE:/srv/printed; }

work() {
  systemctl start cups
  lpadmin -p office -E -v 'socket://server:9100/?snmp=false' -m drv:///sample.drv/generic.ppd
  echo invoice | lp -h localhost:631 -d office
  eventually grep -q %%EOF /srv/printed
}
