about: Creates a Grafana OnCall alert through a "Webhook" integration.
api: https://grafana.com/docs/oncall/latest/configure/integrations/references/webhook/
human_facing: true
markup: markdown
body: |
  {
    "alert_uid": {{ key }},
    "title": {{ title }},
    "state": {{ "ok" if event == "resolved" else "alerting" }},
    {% if link %}"link_to_upstream_details": {{ link }},{% endif %}
    "message": {{ [summary, advice, "" if brief else text] | select | join("\n\n") }}
  }
update: {on: [open, resolved]}
example: "url_file: /etc/tiercel/secrets/oncall-url"
