# Settings of Alertmanager. rule.rs describes the rules.
left_out:
  templates: files are not read; write their templates again as `title`, `text` or `body` of receivers
  global: no receiver uses it

# Settings of all receivers.
common:
  send_resolved: "- PagerDuty, Opsgenie, Splunk On-Call, Telegram and bots of Slack always hear of resolved findings, the others never"

  title: &message "- messages are made from the alert; change `title` and `text` of the receiver"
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

# Each receiver has its own http_config, or that of `global`.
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
  proxy_from_environment: {"true": "", else: "- the variables HTTPS_PROXY and NO_PROXY are always used"}
  no_proxy: "- use the environment variable NO_PROXY"
  follow_redirects: "- redirects are followed to the same host only"
  enable_http2: {"false": "", else: "- HTTP/1.1 is used"}
  http_headers: "- add them to `headers`"
  tls_config.ca_file: ca_file
  tls_config.cert_file: cert_file
  tls_config.key_file: key_file
  tls_config.server_name: "- the host name of the URL is verified"
  tls_config.min_version: {tls10: "", tls11: "", tls12: "", else: "- TLS 1.2 and 1.3 are used"}
  tls_config.max_version: {tls13: "", else: "- TLS 1.2 and 1.3 are used"}
  oauth2: "- not supported; use `bearer_token_file`"
  tls_config.insecure_skip_verify: {"false": "", else: "- certificates are always verified; set `ca_file` to the CA or to the certificate of the server"}

receivers:
  webhook_configs:
    kind: alertmanager_webhook
    hint: of the output fields, only k8s_ns_name, k8s_pod_name and container_name are labels; add others to `labels`
    send_resolved: send_resolved
    url: url
    url_file: url_file
    max_alerts: {"0": "", else: "- a notification of a group has a limited size"}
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
    auth_identity: "- the user acts as itself"
    /global.smtp_auth_identity: "- the user acts as itself"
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
    sigv4.secret_key: secret credentials_file (in the format of ~/.aws/credentials, with the access key ID)
    sigv4.access_key: "- write it to the `credentials_file`"
    sigv4.role_arn: role_arn
    sigv4.external_id: external_id
    sigv4.profile: "- not supported"
    phone_number: "- a topic is required"
    target_arn: "- a topic is required"
    api_url: url
  pagerduty_configs:
    kind: pagerduty
    description: notification title
    routing_key: secret routing_key_file
    routing_key_file: routing_key_file
    service_key: secret routing_key_file (it must belong to an integration with Events API v2)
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
    hint: HTML and Markdown in a message are shown as text
    message: notification text
    bot_token: secret token_file
    bot_token_file: token_file
    /global.telegram_bot_token: secret token_file
    /global.telegram_bot_token_file: token_file
    chat_id: chat_id
    message_thread_id: thread_id
    api_url: {"https://api.telegram.org": "", else: "- set `url` to the address with /botTOKEN/sendMessage"}
    /global.telegram_api_url: {"https://api.telegram.org": "", else: "- set `url` to the address with /botTOKEN/sendMessage"}
    parse_mode: "- messages are plain text"
  victorops_configs:
    kind: splunk_oncall
    entity_display_name: notification title
    state_message: notification text
    api_key: secret url_file (write the URL of the REST endpoint, with this key and the routing key)
    /global.victorops_api_key: secret url_file (write the URL of the REST endpoint, with this key and the routing key)
    routing_key: "- it belongs to the URL"
  # `kind` is missing: these receivers discard their notifications until a person replaces them.
  pushover_configs: "- not supported; use `webhook` or `ntfy`"
  webex_configs: "- `webex` needs the URL of an incoming webhook instead of a token and a room"
  rocketchat_configs: "- `rocketchat` needs the URL of an incoming webhook instead of a token"
  wechat_configs: "- not supported; use `webhook` with `body`"
  jira_configs: "- not supported; use `webhook` with `body`"
  incidentio_configs: "- not supported; use `webhook` with `body`"
