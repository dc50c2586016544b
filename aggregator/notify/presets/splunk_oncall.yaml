about: Creates a Splunk On-Call (VictorOps) incident through the REST endpoint.
api: https://help.victorops.com/knowledge-base/rest-endpoint-integration-guide/
human_facing: true
body: |
  {
    "message_type": {{ {"acknowledged": "ACKNOWLEDGEMENT", "resolved": "RECOVERY"}[event] | default({"Warning": "WARNING", "Notice": "INFO", "Informational": "INFO", "Debug": "INFO"}[thread_priority]) | default("CRITICAL") }},
    "entity_id": {{ key }},
    "entity_display_name": {{ title }},
    "state_message": {{ [summary, advice, "" if brief else text] | select | join("\n\n") | shorten(15000) }},
    "monitoring_tool": "Tiercel"
  }
error: "{{ text if response.result == 'failure' }}"
update: {on: [open, acknowledged, resolved]}
example: "url_file: /etc/tiercel/secrets/splunk-oncall-url"
