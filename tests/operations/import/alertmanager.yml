# Every Alertmanager setting. SECRET marks values that must never be printed.
global:
  resolve_timeout: 10m
  smtp_from: alertmanager@example.org
  smtp_hello: localhost
  smtp_smarthost: "mail.example.org:587"
  smtp_auth_username: alertmanager
  smtp_auth_password: SECRET
  smtp_auth_identity: x
  smtp_auth_secret: SECRET
  smtp_require_tls: true
  slack_api_url: "https://hooks.slack.com/services/SECRET"
  opsgenie_api_key: SECRET
  opsgenie_api_url: "https://api.eu.opsgenie.com/"
  victorops_api_key: SECRET
  victorops_api_url: "https://alert.victorops.com/integrations/generic/20131114/alert/"
  pagerduty_url: "https://events.pagerduty.com/v2/enqueue"
  telegram_api_url: "https://api.telegram.org"
  wechat_api_secret: SECRET
  http_config: {proxy_url: "http://proxy:3128", tls_config: {ca_file: CA_FILE}}
templates: [/etc/alertmanager/template/*.tmpl]
route:
  receiver: mails
  group_by: [alertname, k8s_ns_name]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 3h
  routes:
  - matchers: ['severity="critical"', 'source="falco"']
    receiver: pager
    active_time_intervals: [office]
    routes:
    - match: {k8s_ns_name: payment}
      receiver: payment
      continue: true
    - match_re: {rule: "^(Terminal shell.*|Read sensitive.*)$"}
      receiver: chats
      group_by: ["..."]
  - matchers: [severity=~"warning|information"]
    mute_time_intervals: [nights]
    receiver: chats
    repeat_interval: 7d
  - matchers: ['{alertname="Watchdog", hostname!~"test-.*"}']
    receiver: nobody
inhibit_rules:
- {name: known, source_matchers: [severity="critical"], target_matchers: [severity=~"warning|information"], equal: [alertname, hostname]}
- {source_match: {alertname: A}, source_match_re: {proc_name: "a|b"}, target_match: {source: falco}, target_match_re: {source: falco}}
time_intervals:
- {name: office, time_intervals: [{weekdays: ["monday:friday"], times: [{start_time: "09:00", end_time: "17:00"}], location: Europe/Berlin}]}
mute_time_intervals:
- {name: nights, time_intervals: [{times: [{start_time: "22:00", end_time: "24:00"}], days_of_month: ["-1"], months: ["1:3"], years: ["2020:2030"]}]}
receivers:
- name: mails
  email_configs:
  - {to: "a@example.org, b@example.org", headers: {Subject: x}, html: x, text: x, send_resolved: true}
- name: pager
  pagerduty_configs:
  - {service_key: SECRET, client: x, client_url: x, description: x, details: {a: b}, images: [{src: x}], links: [{href: x}], severity: x, class: x, component: x, group: x, source: x}
  opsgenie_configs:
  - {message: x, description: x, source: x, details: {a: b}, entity: x, responders: [{name: x, type: team}], actions: x, tags: x, note: x, priority: P1, update_alerts: true}
- name: payment
  webhook_configs:
  - {url: "https://soar.example.org/hooks/SECRET", max_alerts: 10, timeout: 10s, http_config: {authorization: {type: Bearer, credentials: SECRET}, follow_redirects: true, enable_http2: true}}
  - {url: "http://soar:8080/", http_config: {basic_auth: {username: u, password: SECRET}, tls_config: {insecure_skip_verify: true, server_name: x, min_version: TLS12}}}
  sns_configs:
  - {topic_arn: "arn:aws:sns:eu-central-1:123456789012:alerts", sigv4: {region: eu-central-1, access_key: SECRET, secret_key: SECRET, profile: x}, subject: x, message: x, attributes: {a: b}}
  victorops_configs:
  - {routing_key: team, message_type: x, entity_display_name: x, state_message: x, monitoring_tool: x, custom_fields: {a: b}}
- name: chats
  slack_configs:
  - {channel: "#a", username: x, color: x, title: x, title_link: x, pretext: x, text: x, fields: [{title: x, value: x}], short_fields: true, footer: x, fallback: x, callback_id: x, icon_emoji: x, icon_url: x, image_url: x, thumb_url: x, link_names: true, mrkdwn_in: [text], actions: [{type: button, text: x, url: x}]}
  - {api_url: "https://hooks.slack.com/services/other/SECRET", channel: "#b"}
  discord_configs: [{webhook_url: "https://discord.com/api/webhooks/SECRET", title: x, message: x, content: x, username: x, avatar_url: x}]
  msteams_configs: [{webhook_url: "https://teams/SECRET", title: x, summary: x, text: x}]
  msteamsv2_configs: [{webhook_url: "https://teams/v2/SECRET", title: x, text: x}]
  mattermost_configs: [{webhook_url: "https://mm/hooks/SECRET", channel: a, username: b, text: x}]
  telegram_configs: [{bot_token: SECRET, chat_id: -100123, message: x, parse_mode: HTML, disable_notifications: true}]
  pushover_configs: [{user_key: SECRET, token: SECRET, title: x, message: x}]
  webex_configs: [{room_id: x, message: x}]
  wechat_configs: [{corp_id: x, to_user: x}]
  rocketchat_configs: [{token: SECRET, token_id: x, channel: x}]
  jira_configs: [{project: x, issue_type: Bug}]
  incidentio_configs: [{url: x, alert_source_token: SECRET}]
- name: nobody
