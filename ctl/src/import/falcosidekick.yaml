# Import table for falcosidekick settings. See rule.rs for the syntax. An output is enabled by the first setting listed for it.
general:
  customfields: map http_input.custom_fields
  existingsecret: "- outputs configured in this Secret were not imported; import its variables too"
  extraenv: "- import these variables too"
  extraargs: "- also import the configuration file that these arguments refer to"
  customtags: list http_input.custom_tags
  templatedfields: template http_input.templated_fields
  bracketreplacer: http_input.bracket_replacer
  outputfieldformat: "- customize each receiver's `title` and `text`"
  debug: {"false": "", else: "- see `tiercelctl dead-letters list` for failed notifications"}
  prometheus.extralabels: "- metric labels are not configurable"
  listenaddress: listen.address
  listenport: listen.port
  tlsserver.deploy: ""
  tlsserver.mutualtls: ""
  tlsserver.certfile: http_input_tls.cert_file
  tlsserver.keyfile: http_input_tls.key_file
  tlsserver.cacertfile: http_input_tls.client_ca_file
  tlsserver.notlsport: {"2810": "", else: "- /metrics and /healthz are served on the HTTP input port"}
  tlsserver.notlspaths: "- TLS applies to every HTTP input path"
  tlsclient.cacertfile: "- set `ca_file` on each receiver that should trust this CA"

# Settings shared by several outputs.
common:
  minimumpriority: ""
  mutualtls: ""
  customheaders: map headers
  checkcert: {"true": "", else: "- certificates are always verified; set `ca_file` to the CA or server certificate"}
  maxconcurrentrequests: {"1": "", else: "- request concurrency is not configurable"}
  outputformat: {all: "", else: "- customize the receiver's `title` and `text`"}
  messageformat: event title

# Settings shared by all of a cloud provider's outputs.
providers:
  aws:
    region: region
    secretaccesskey: secret credentials_file (in ~/.aws/credentials format, including the access key ID)
    accesskeyid: "- add it to `credentials_file`"
    rolearn: role_arn
    externalid: external_id
    checkidentity: {"true": "", else: "- credentials are checked on the first request; see `tiercelctl receiver list`"}
    useirsa: {"true": "- annotate the aggregator service account with eks.amazonaws.com/role-arn and add the account to the role's trust policy", "false": ""}
  yandex:
    region: region
    secretaccesskey: secret credentials_file (in ~/.aws/credentials format, including the access key ID)
    accesskeyid: "- add it to `credentials_file`"
  gcp:
    credentials: secret credentials_file (decoded from Base64)
    workloadidentity: {"false": "", else: "- bind the aggregator service account to the Google service account"}

outputs:
  # Chat
  slack:
    kind: slack
    webhookurl: secret url_file
    channel: channel
    username: username
    icon: "- set it in the webhook"
    footer: "- messages link to the web UI instead if `external_url` is set"
  rocketchat:
    kind: rocketchat
    webhookurl: secret url_file
    username: username
    icon: "- set it in the webhook"
    footer: "- messages link to the web UI instead if `external_url` is set"
  mattermost:
    kind: mattermost
    webhookurl: secret url_file
    channel: channel
    username: username
    icon: "- set it in the webhook"
    footer: "- messages link to the web UI instead if `external_url` is set"
  teams:
    kind: teams
    hint: Microsoft has retired the connectors that falcosidekick uses; create a workflow and use its URL
    webhookurl: secret url_file
    activityimage: "- set it in the workflow"
    outputformat: {all: "", else: "- customize the receiver's `title` and `text`"}
  webex:
    kind: webex
    webhookurl: secret url_file
  discord:
    kind: discord
    webhookurl: secret url_file
    icon: "- set it in the webhook"
  googlechat:
    kind: google_chat
    webhookurl: secret url_file
  cliq:
    kind: cliq
    webhookurl: secret url_file
    icon: "- set it in the webhook"
    useemoji: {"false": "", else: "- customize the receiver's `title`"}
  telegram:
    kind: telegram
    token: secret token_file
    chatid: chat_id
    messagethreadid: thread_id
    host: {https://api.telegram.org: "", else: "- set `url` to the full URL, including /botTOKEN/sendMessage"}

  smtp:
    kind: smtp
    hostport: smarthost
    from: from
    to: list to
    user: auth_username
    password: secret auth_password_file
    tls: {"true": "", else: "- connections use STARTTLS; set `tls: none` if the server does not support it"}
    authmechanism: {plain: "", none: "", else: "- only PLAIN, LOGIN and XOAUTH2 (with `oauth2`) are supported"}
    identity: "- a separate authorization identity is not supported"
    token: "- set `oauth2`, which refreshes tokens automatically"
    trace: "- the ANONYMOUS mechanism is not supported"
    outputformat: {html: "", else: "- emails always include both text and HTML"}

  # Alerting
  alertmanager:
    kind: alertmanager
    options: {annotations.summary: "{{ rule }}"}
    hint: the only fields sent as labels are k8s_ns_name, k8s_pod_name, container_name and custom fields; if your routes use others, add them to `labels`
    hostport: each url
    endpoint: {/api/v2/alerts: "", /api/v1/alerts: "", else: path url}
    expiresafter: {"0": "- alerts resolve an hour after their last notification; see `resolve_timeout`", else: "resolve_timeout={}s"}
    extralabels: map labels
    extraannotations: map annotations
    customseveritymap: "- set `labels.severity` to a template"
    dropeventdefaultpriority: {critical: "", else: "- event drop alerts keep their original priority"}
    dropeventthresholds: "- event drop alerts keep their original priority"
  opsgenie:
    kind: opsgenie
    apikey: secret api_key_file
    region: {us: "", eu: url=https://api.eu.opsgenie.com/v2/alerts}
  pagerduty:
    kind: pagerduty
    routingkey: secret routing_key_file
    region: {us: "", eu: url=https://events.eu.pagerduty.com/v2/enqueue}
  grafanaoncall:
    kind: grafana_oncall
    webhookurl: secret url_file
  gotify:
    kind: gotify
    hostport: url
    token: secret token_file
    format: {markdown: "", else: "- customize the receiver's `text`"}

  # Logs and metrics
  datadog:
    kind: datadog
    apikey: secret api_key_file
    host: {https://api.datadoghq.com: "", else: "url={}/api/v1/events"}
  datadoglogs:
    kind: datadog_logs
    archive: true
    apikey: secret api_key_file
    host: {https://http-intake.logs.datadoghq.com: "", https://http-intake.logs.datadoghq.com/: "", else: "url={}/api/v2/logs"}
    service: service
  loki:
    kind: loki
    archive: true
    hostport: url
    endpoint: {/loki/api/v1/push: "", else: path url}
    tenant: tenant
    format: {json: format=json, text: ""}
    user: basic_auth.username
    apikey: secret basic_auth.password_file
    extralabels: labels labels
  grafana:
    kind: grafana
    hostport: url
    apikey: secret bearer_token_file
    dashboardid: "- annotations apply to all dashboards"
    panelid: "- annotations apply to all dashboards"
    allfieldsastags: {"false": "", else: "- tags are not configurable"}
  dynatrace:
    kind: dynatrace
    archive: true
    apitoken: secret api_token_file
    apiurl: url={}/v2/logs/ingest
  sumologic:
    kind: sumologic
    archive: true
    receiverurl: secret url_file
    sourcecategory: category
    sourcehost: "- set it on the Sumo Logic source"
    name: "- set it on the Sumo Logic source"
  quickwit:
    kind: quickwit
    archive: true
    hostport: url
    index: index
    apiendpoint: {/api/v1: "", else: "- include the full path in `url`"}
    version: "- only Quickwit 0.7 and later are supported"
    autocreateindex: {"false": "", else: "- the index must already exist"}
  openobserve:
    kind: openobserve
    archive: true
    hostport: url
    organizationname: organization
    streamname: stream
    username: basic_auth.username
    password: secret basic_auth.password_file
  zincsearch:
    kind: zincsearch
    archive: true
    hostport: url
    index: index
    username: basic_auth.username
    password: secret basic_auth.password_file
  splunk:
    kind: splunk
    archive: true
    host: url
    token: secret token_file
  otlp.logs:
    kind: otlp_logs
    archive: true
    endpoint: url
    protocol: {http/protobuf: "", http/json: "", else: "- only HTTP is supported; point `url` at the collector's HTTP port, usually 4318"}
    headers: "- may contain secrets; add them to `headers` manually"
    timeout: timeout={}ms
    synced: {"true": "", else: "- requests are always synchronous"}
    extraenvvars: "- use the receiver's options instead"
  otlp.traces:
    kind: otlp_traces
    archive: true
    endpoint: url
    protocol: {http/protobuf: "", http/json: "", else: "- only HTTP is supported; point `url` at the collector's HTTP port, usually 4318"}
    headers: "- may contain secrets; add them to `headers` manually"
    timeout: timeout={}ms
    synced: {"true": "", else: "- requests are always synchronous"}
    duration: "- spans have no duration"
    extraenvvars: "- use the receiver's options instead"
  otlp.metrics: {endpoint: "- scrape /metrics on port 2801 with Prometheus or a collector"}
  statsd:
    kind: statsd
    archive: true
    forwarder: address
    namespace: {falcosidekick.: "", else: "- set `metric`"}
  dogstatsd:
    kind: statsd
    archive: true
    options: {tags: true}
    forwarder: address
    namespace: {falcosidekick.: "", else: "- set `metric`"}
    tags: "- tags are not configurable"
  wavefront: {endpointhost: "- scrape /metrics on port 2801 with a collector"}
  influxdb:
    kind: influxdb
    archive: true
    hostport: url
    organization: organization
    bucket: bucket
    token: secret token_file
    precision: {"ns": "", else: "- timestamps always have nanosecond precision"}
    database: "- for InfluxDB 1, append /write?db=DATABASE to `url` and set `basic_auth`"
    user: "- for InfluxDB 1, append /write?db=DATABASE to `url` and set `basic_auth`"
    password: "- for InfluxDB 1, append /write?db=DATABASE to `url` and set `basic_auth`"
  spyderbat: {orguid: "- not supported; use `webhook`"}
  logstash: {address: "- use `webhook` with Logstash's `http` input"}

  elasticsearch:
    kind: elasticsearch
    archive: true
    hostport: url
    index: index={}-%Y.%m.%d
    suffix: {daily: "", else: "- put the date pattern in `index`, such as falco-%Y.%m"}
    type: {_doc: "", event: "", else: "- document types no longer exist"}
    apikey: secret api_key_file
    username: basic_auth.username
    password: secret basic_auth.password_file
    pipeline: pipeline
    flattenfields: {"false": "", else: "- not needed with the index template"}
    createindextemplate: create_index_template
    numberofshards: "- set it in a higher-priority index template"
    numberofreplicas: "- set it in a higher-priority index template"
    batching.enabled: &batches "- alerts are sent immediately, in batches of up to 1000"
    batching.batchsize: *batches
    batching.flushinterval: *batches
    enablecompression: {"false": "", else: "- requests are not compressed"}
  timescaledb:
    kind: postgresql
    archive: true
    host: address
    port: port address
    user: user
    password: secret password_file
    database: database
    hypertablename: "- the receiver creates a table with all fields"
  redis:
    kind: redis
    archive: true
    address: address
    username: username
    password: secret password_file
    database: database
    storagetype: "- alerts are stored in a stream"
    key: "- an existing list cannot be reused as a stream; set `key` to a new name"
    tls: tls
  syslog:
    kind: syslog
    archive: true
    options: {app_name: Falco}
    hint: messages use an RFC 5424 header with the alert's hostname, and the local0 facility instead of kern
    host: address
    port: port address
    protocol: {tcp: framing=line_break, udp: protocol=udp}
    format: format
  aws.cloudwatchlogs:
    kind: cloudwatch_logs
    archive: true
    loggroup: log_group
    logstream: log_stream

  # Object storage, queues and functions
  aws.s3:
    kind: s3
    archive: true
    hint: alerts are batched into compressed JSON Lines objects named PREFIX/YYYY/MM/DD/HH/ID.json.gz
    bucket: bucket
    prefix: prefix
    endpoint: url
    objectcannedacl: "- add x-amz-acl to `headers`"
  yandex.s3:
    kind: s3
    archive: true
    hint: alerts are batched into compressed JSON Lines objects named PREFIX/YYYY/MM/DD/HH/ID.json.gz
    bucket: bucket
    prefix: prefix
    endpoint: url
  aws.securitylake:
    kind: security_lake
    archive: true
    hint: create a custom source with the Detection Finding event class; falcosidekick writes Security Finding, which is deprecated in OCSF
    bucket: bucket
    region: region
    prefix: prefix
    accountid: account_id={}
    interval: {"5": "", else: "- set `batch_interval`; the default is 5m"}
    batchsize: "- set `batch_size`; the default is 10000"
  aws.sqs:
    kind: sqs
    archive: true
    url: queue_url
  aws.sns:
    kind: sns
    topicarn: topic_arn
    options: {format: text}
    rawjson: {"true": format=json, "false": ""}
    hint: "the topic receives deduplicated, grouped notifications; to feed an integration, set `mode: archive` and remove the receiver's route"
  aws.kinesis:
    kind: kinesis
    archive: true
    streamname: stream_name
  yandex.datastreams:
    kind: kinesis
    archive: true
    streamname: stream_name
    endpoint: url
  aws.lambda:
    kind: lambda
    archive: true
    options: {batch_size: 1}
    functionname: function_name
    invocationtype: {"requestresponse": "", else: "- the function is always invoked synchronously"}
    logtype: "- function logs are not retrieved"
  gcp.storage:
    kind: gcp_storage
    archive: true
    hint: alerts are batched into compressed JSON Lines objects named PREFIX/YYYY/MM/DD/HH/ID.json.gz
    bucket: bucket
    prefix: prefix
  gcp.pubsub:
    kind: gcp_pubsub
    archive: true
    projectid: project_id
    topic: topic
    customattributes: "- attributes are not configurable"
  kafka:
    kind: kafka
    archive: true
    hostport: hosts brokers
    topic: topic
    username: username
    password: secret password_file
    sasl: {plain: "", scram_sha256: sasl_mechanism=SCRAM-SHA-256, scram_sha512: sasl_mechanism=SCRAM-SHA-512}
    compression: {none: "", gzip: compression=gzip, snappy: compression=snappy}
    tls: tls
    topiccreation: {"false": "", else: "- the topic must already exist"}
    requiredacks: {all: "", else: "- the producer always waits for acks from all replicas"}
    balancer: "- messages are partitioned by key"
    partition: "- messages are partitioned by key"
    async: {"false": "", else: "- the producer always waits for acks from all replicas"}
    clientid: "- the client ID is not configurable; check your broker quotas"
  nats:
    kind: nats
    archive: true
    hint: create a stream for the subject, or set `jetstream` to false
    hostport: hosts servers
    subjecttemplate: {"falco.<priority>.<rule>": "", else: "- rewrite it as a `subject` template"}
  rabbitmq:
    kind: rabbitmq
    archive: true
    url: host address
    queue: routing_key
  mqtt:
    kind: mqtt
    archive: true
    broker: host address
    topic: topic
    user: username
    password: secret password_file
    qos: {"1": "", else: "- messages are sent with QoS 1"}
    retained: {"false": "", else: "- messages are not retained"}
  kafkarest:
    kind: kafka_rest
    archive: true
    address: url
    version: {"2": "", else: "- only API version 2 is supported"}
  cloudevents:
    kind: cloudevents
    archive: true
    hint: events are sent in structured mode, not binary mode
    address: url
    extensions: "- add them to `body`"
  webhook:
    kind: webhook
    archive: true
    address: url
    method: {post: "", else: "- alerts are sent with POST"}
  nodered:
    kind: webhook
    archive: true
    address: url
    user: basic_auth.username
    password: secret basic_auth.password_file
  n8n:
    kind: webhook
    archive: true
    address: url
    user: basic_auth.username
    password: secret basic_auth.password_file
    headerauthname: "- add the header and its value to `headers`"
    headerauthvalue: "- contains a secret; add it to `headers` manually"
  talon:
    kind: webhook
    archive: true
    address: url
  tekton:
    kind: webhook
    archive: true
    eventlistener: url
  gcp.cloudrun:
    kind: webhook
    archive: true
    endpoint: url
    jwt: secret bearer_token_file
  openfaas: {functionname: "- use `webhook` with the function URL, such as http://gateway.openfaas:8080/function/NAME.NAMESPACE"}
  fission: {function: "- use `webhook` with the function URL, such as http://router.fission:80/fission-function/NAME"}
  kubeless: {function: "- Kubeless is no longer maintained; host the function elsewhere and use `webhook`"}
  gcp.cloudfunctions: {name: "- use `webhook` with the function URL, `mode: archive` and `google_id_token`"}
  stan: {hostport: "- NATS Streaming is no longer maintained; use `nats`"}
  azure.eventhub: {name: "- use `kafka`; its documentation lists the Event Hubs options"}
  gcp.chronicle: {projectid: "- create a webhook feed and use `google_secops`"}

  # Kubernetes
  policyreport:
    kind: policy_report
    archive: true
    enabled: ""
    maxevents: max_results
    kubeconfig: "- when running outside the cluster, set `url`, `ca_file` and `bearer_token_file`"
    falconamespace: "- alerts for nonexistent namespaces go to the ClusterPolicyReport"
    prunebypriority: {"false": "", else: "- the oldest results are pruned first"}
  webui: {url: "- the aggregator serves its own web UI on port 2802"}
