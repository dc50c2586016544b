# WIRE_JSON also compares names, which catches two fields that swap numbers.
version: v1
breaking:
  use: [WIRE_JSON, RPC_NO_DELETE, PACKAGE_SERVICE_NO_DELETE, PACKAGE_NO_DELETE]
