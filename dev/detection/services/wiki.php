<?php
// Searches a document. Deliberately vulnerable to command injection: see takeovers.py.
$settings = parse_ini_file('.env');
$name = file_get_contents('php://input');
echo shell_exec("find . -name '*.txt' | sort | head");
echo shell_exec("grep -H total $name");
