about: Stores alerts and incident activity in ClickHouse.
api: https://clickhouse.com/docs/interfaces/http
mode: archive
options:
  table:
    about: Alert table name. Activity goes to the table with the suffix `_activity`. See docs/tasks/history.md for the CREATE TABLE statements.
    default: falco
path: /
query:
  query: INSERT INTO {{ options.table }} FORMAT JSONEachRow
  date_time_input_format: best_effort
activity_query:
  query: INSERT INTO {{ options.table }}_activity FORMAT JSONEachRow
  date_time_input_format: best_effort
body: |
  {% for alert in alerts %}{"received_at": {{ alert.tiercel.received_at }}, "log_index": {{ alert.tiercel.log_index }},
   "log_offset": {{ alert.tiercel.log_offset }}, "time": {{ alert.time }}, "rule": {{ alert.rule }}, "priority": {{ alert.priority }},
   "source": {{ alert.source }}, "output": {{ alert.output }}, "tags": {{ alert.tags }}, "hostname": {{ alert.hostname }},
   "fields": {{ alert.output_fields | string_lists }}, "outcome": {{ alert.tiercel.outcome }},
   "notified": {{ alert.tiercel.receivers | default([]) }}, "fingerprint": {{ alert.tiercel.fingerprint }},
   "sender": {{ alert.tiercel.sender.name }}, "alert_id": {{ alert.tiercel.alert_id }}, "alert": {{ alert | json_text }}}
  {% endfor %}
error: "{{ text if 'Exception' in text }}"
example: |-
  url: https://clickhouse:8443
  basic_auth: {username: tiercel, password_file: /etc/tiercel/secrets/clickhouse-password}
