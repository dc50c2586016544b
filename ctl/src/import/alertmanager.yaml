# Import table for Alertmanager settings. See rule.rs for the syntax.
skipped:
  templates: template files are not imported; rewrite them in each receiver's `title`, `text` or `body`
  global: not used by any receiver

# Settings shared by all receivers.
common:
  send_resolved: "- resolved notifications are always sent to PagerDuty, Opsgenie, Splunk On-Call, Telegram and Slack bots, and never to other receivers"

  title: &message "- messages are generated from the alert; customize the receiver's `title` and `text`"
  title_link: *message
  message: *message
  text: *message
  pretext: *message
  color: *message
  fields: *message
  short_fields: *message
  footer: *message
  fallback: *message
  callback_id: *message
  icon_emoji: *message
  icon_url: *message
  image_url: *message
  thumb_url: *message
  link_names: *message
  mrkdwn_in: *message
  actions: *message
  content: *message
  avatar_url: *message
  summary: *message
  client: *message
  client_url: *message
  description: *message
  details: *message
  images: *message
  links: *message
  severity: *message
  class: *message
  component: *message
  group: *message
  source: *message
  entity: *message
  responders: *message
  tags: *message
  note: *message
  priority: *message
  update_alerts: *message
  disable_notifications: *message
  message_type: *message
  entity_display_name: *message
  state_message: *message
  monitoring_tool: *message
  custom_fields: *message
  subject: *message
  attributes: *message
  html: *message

# A receiver without its own http_config inherits the global one.
http_config:
  basic_auth.username: basic_auth.username
  basic_auth.password: secret basic_auth.password_file
  basic_auth.password_file: basic_auth.password_file
  bearer_token: secret bearer_token_file
  bearer_token_file: bearer_token_file
  authorization.type: {bearer: "", else: "- only Bearer is supported; use `headers`"}
  authorization.credentials: secret bearer_token_file
  authorization.credentials_file: bearer_token_file
  proxy_url: proxy_url
  proxy_from_environment: {"true": "", else: "- HTTPS_PROXY and NO_PROXY are always honored"}
  no_proxy: "- use the NO_PROXY environment variable"
  follow_redirects: "- only same-host redirects are followed"
  enable_http2: {"false": "", else: "- only HTTP/1.1 is supported"}
  http_headers: "- add them to `headers`"
  tls_config.ca_file: ca_file
  tls_config.cert_file: cert_file
  tls_config.key_file: key_file
  tls_config.server_name: "- certificates are verified against the hostname in the URL"
  tls_config.min_version: {tls10: "", tls11: "", tls12: "", else: "- TLS 1.2 and 1.3 are always enabled"}
  tls_config.max_version: {tls13: "", else: "- TLS 1.2 and 1.3 are always enabled"}
  oauth2: "- not supported; use `bearer_token_file`"
  tls_config.insecure_skip_verify: {"false": "", else: "- certificates are always verified; set `ca_file` to the CA or server certificate"}

receivers:
  webhook_configs:
    kind: alertmanager_webhook
    hint: the only output fields sent as labels are k8s_ns_name, k8s_pod_name and container_name; add others to `labels`
    send_resolved: send_resolved
    url: url
    url_file: url_file
    max_alerts: {"0": "", else: "- grouped notifications have a fixed size limit"}
    timeout: timeout
  slack_configs:
    kind: slack
    title: notification title
    text: notification text
    api_url: secret url_file
    api_url_file: url_file
    /global.slack_api_url: secret url_file
    /global.slack_api_url_file: url_file
    channel: channel
    username: username
  discord_configs:
    kind: discord
    title: notification title
    message: notification text
    webhook_url: secret url_file
    webhook_url_file: url_file
    username: username
  mattermost_configs:
    kind: mattermost
    text: notification text
    webhook_url: secret url_file
    webhook_url_file: url_file
    /global.mattermost_webhook_url: secret url_file
    /global.mattermost_webhook_url_file: url_file
    channel: channel
    username: username
  msteams_configs:
    kind: teams
    title: notification title
    text: notification text
    hint: Microsoft has retired these connectors; create a workflow and use its URL
    webhook_url: secret url_file
    webhook_url_file: url_file
  msteamsv2_configs:
    kind: teams
    title: notification title
    text: notification text
    webhook_url: secret url_file
    webhook_url_file: url_file
  email_configs:
    kind: smtp
    to: list to
    from: from
    /global.smtp_from: from
    smarthost: smarthost
    /global.smtp_smarthost: smarthost
    auth_username: auth_username
    /global.smtp_auth_username: auth_username
    auth_password: secret auth_password_file
    auth_password_file: auth_password_file
    /global.smtp_auth_password: secret auth_password_file
    /global.smtp_auth_password_file: auth_password_file
    auth_secret: "- only PLAIN and LOGIN are supported"
    /global.smtp_auth_secret: "- only PLAIN and LOGIN are supported"
    auth_identity: "- a separate authorization identity is not supported"
    /global.smtp_auth_identity: "- a separate authorization identity is not supported"
    hello: hello
    /global.smtp_hello: hello
    require_tls: {"true": "", else: "- connections use STARTTLS; set `tls: none` if the server does not support it"}
    /global.smtp_require_tls: {"true": "", else: "- connections use STARTTLS; set `tls: none` if the server does not support it"}
    tls_config.ca_file: ca_file
    tls_config.cert_file: cert_file
    tls_config.key_file: key_file
    headers.subject: notification subject
  sns_configs:
    kind: sns
    options: {format: text}
    topic_arn: topic_arn
    sigv4.region: region
    sigv4.secret_key: secret credentials_file (in ~/.aws/credentials format, including the access key ID)
    sigv4.access_key: "- add it to `credentials_file`"
    sigv4.role_arn: role_arn
    sigv4.external_id: external_id
    sigv4.profile: "- not supported"
    phone_number: "- only topics are supported"
    target_arn: "- only topics are supported"
    api_url: url
  pagerduty_configs:
    kind: pagerduty
    description: notification title
    routing_key: secret routing_key_file
    routing_key_file: routing_key_file
    service_key: secret routing_key_file (must be an Events API v2 integration key)
    service_key_file: routing_key_file
    url: url
    /global.pagerduty_url: url
  opsgenie_configs:
    kind: opsgenie
    message: notification title
    description: notification text
    api_key: secret api_key_file
    api_key_file: api_key_file
    /global.opsgenie_api_key: secret api_key_file
    /global.opsgenie_api_key_file: api_key_file
    api_url: {"https://api.opsgenie.com/": "", else: "url={}/v2/alerts"}
    /global.opsgenie_api_url: {"https://api.opsgenie.com/": "", else: "url={}/v2/alerts"}
  telegram_configs:
    kind: telegram
    hint: HTML and Markdown in messages are displayed as plain text
    message: notification text
    bot_token: secret token_file
    bot_token_file: token_file
    /global.telegram_bot_token: secret token_file
    /global.telegram_bot_token_file: token_file
    chat_id: chat_id
    message_thread_id: thread_id
    api_url: {"https://api.telegram.org": "", else: "- set `url` to the full URL, including /botTOKEN/sendMessage"}
    /global.telegram_api_url: {"https://api.telegram.org": "", else: "- set `url` to the full URL, including /botTOKEN/sendMessage"}
    parse_mode: "- messages are plain text"
  victorops_configs:
    kind: splunk_oncall
    entity_display_name: notification title
    state_message: notification text
    api_key: secret url_file (the REST endpoint URL, including this key and the routing key)
    /global.victorops_api_key: secret url_file (the REST endpoint URL, including this key and the routing key)
    routing_key: "- include it in the URL"
  # These have no `kind`, so the imported receivers discard notifications until the user replaces them.
  pushover_configs: "- not supported; use `webhook` or `ntfy`"
  webex_configs: "- `webex` takes an incoming webhook URL instead of a token and room"
  rocketchat_configs: "- `rocketchat` takes an incoming webhook URL instead of a token"
  wechat_configs: "- not supported; use `webhook` with `body`"
  jira_configs: "- not supported; use `webhook` with `body`"
  incidentio_configs: "- not supported; use `webhook` with `body`"
