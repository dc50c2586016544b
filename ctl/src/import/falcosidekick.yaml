# Settings of falcosidekick. rule.rs describes the rules. The first setting of each output enables it.
general:
  customfields: map http_input.custom_fields
  existingsecret: "- outputs whose addresses are in this secret are missing; import its variables too"
  extraenv: "- import these variables too"
  extraargs: "- import the configuration file that they name too"
  customtags: list http_input.custom_tags
  templatedfields: template http_input.templated_fields
  bracketreplacer: http_input.bracket_replacer
  outputfieldformat: "- change `title` and `text` of the receivers"
  debug: {"false": "", else: "- see `tiercelctl dead-letters list` for failed notifications"}
  prometheus.extralabels: "- the labels of the metrics are fixed"
  listenaddress: listen.address
  listenport: listen.port
  tlsserver.deploy: ""
  tlsserver.mutualtls: ""
  tlsserver.certfile: http_input.tls.cert_file
  tlsserver.keyfile: http_input.tls.key_file
  tlsserver.cacertfile: http_input.tls.client_ca_file
  tlsserver.notlsport: {"2810": "", else: "- /metrics and /healthz are on the same port as the input"}
  tlsserver.notlspaths: "- all paths of the input use TLS"
  tlsclient.cacertfile: "- set `ca_file` in receivers whose certificates this CA has issued"

# Settings of several outputs.
common:
  minimumpriority: ""
  mutualtls: ""
  customheaders: map headers
  checkcert: {"true": "", else: "- certificates are always verified; set `ca_file` to the CA or to the certificate of the server"}
  maxconcurrentrequests: {"1": "", else: "- the number of concurrent requests is fixed"}
  outputformat: {all: "", else: "- change `title` and `text` of the receiver"}
  messageformat: event title

# Settings of all outputs of a provider.
providers:
  aws:
    region: region
    secretaccesskey: secret credentials_file (in the format of ~/.aws/credentials, with the access key ID)
    accesskeyid: "- write it to the `credentials_file`"
    rolearn: role_arn
    externalid: external_id
    checkidentity: {"true": "", else: "- credentials are checked by the first request; see `tiercelctl receiver list`"}
    useirsa: {"true": "- annotate the service account of the aggregators with eks.amazonaws.com/role-arn, and let the role trust it", "false": ""}
  yandex:
    region: region
    secretaccesskey: secret credentials_file (in the format of ~/.aws/credentials, with the access key ID)
    accesskeyid: "- write it to the `credentials_file`"
  gcp:
    credentials: secret credentials_file (decoded from Base64)
    workloadidentity: {"false": "", else: "- bind the service account of the aggregators to that of Google"}

outputs:
  # Chat
  slack:
    kind: slack
    webhookurl: secret url_file
    channel: channel
    username: username
    icon: "- set it in the webhook"
    footer: "- messages have a link to the web UI instead, with `external_url`"
  rocketchat:
    kind: rocketchat
    webhookurl: secret url_file
    username: username
    icon: "- set it in the webhook"
    footer: "- messages have a link to the web UI instead, with `external_url`"
  mattermost:
    kind: mattermost
    webhookurl: secret url_file
    channel: channel
    username: username
    icon: "- set it in the webhook"
    footer: "- messages have a link to the web UI instead, with `external_url`"
  teams:
    kind: teams
    hint: Microsoft has retired the connectors that falcosidekick uses; create a workflow and use its URL
    webhookurl: secret url_file
    activityimage: "- set it in the workflow"
    outputformat: {all: "", else: "- change `title` and `text` of the receiver"}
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
    useemoji: {"false": "", else: "- change `title` of the receiver"}
  telegram:
    kind: telegram
    token: secret token_file
    chatid: chat_id
    messagethreadid: thread_id
    host: {https://api.telegram.org: "", else: "- set `url` to the address with /botTOKEN/sendMessage"}

  smtp:
    kind: smtp
    hostport: smarthost
    from: from
    to: list to
    user: auth_username
    password: secret auth_password_file
    tls: {"true": "", else: "- connections use STARTTLS; set `tls: none` if the server does not support it"}
    authmechanism: {plain: "", none: "", else: "- PLAIN and LOGIN are supported, and XOAUTH2 with `oauth2`"}
    identity: "- the user acts as itself"
    token: "- set `oauth2`, which renews tokens"
    trace: "- the mechanism ANONYMOUS is not supported"
    outputformat: {html: "", else: "- mails contain text and HTML"}

  # Alerting
  alertmanager:
    kind: alertmanager
    options: {annotations.summary: "{{ rule }}"}
    hint: of the output fields, only k8s_ns_name, k8s_pod_name, container_name and custom fields are labels; add others that routes use to `labels`
    hostport: each url
    endpoint: {/api/v2/alerts: "", /api/v1/alerts: "", else: path url}
    expiresafter: {"0": "- an alert ends an hour after its last notification; see `resolve_timeout`", else: "resolve_timeout={}s"}
    extralabels: map labels
    extraannotations: map annotations
    customseveritymap: "- set `labels.severity` to a template"
    dropeventdefaultpriority: {critical: "", else: "- alerts about dropped events keep their priority"}
    dropeventthresholds: "- alerts about dropped events keep their priority"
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
    format: {markdown: "", else: "- change `text` of the receiver"}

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
    dashboardid: "- annotations belong to all dashboards"
    panelid: "- annotations belong to all dashboards"
    allfieldsastags: {"false": "", else: "- the tags are fixed"}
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
    sourcehost: "- set it in the source"
    name: "- set it in the source"
  quickwit:
    kind: quickwit
    archive: true
    hostport: url
    index: index
    apiendpoint: {/api/v1: "", else: "- set `url` with the whole path"}
    version: "- the API of 0.7 and later is used"
    autocreateindex: {"false": "", else: "- the index must exist"}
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
    protocol: {http/protobuf: "", http/json: "", else: "- only HTTP is supported; set `url` to its port, usually 4318"}
    headers: "- it may contain a secret; add it to `headers` yourself"
    timeout: timeout={}ms
    synced: {"true": "", else: "- each request is awaited"}
    extraenvvars: "- set options of the receiver instead"
  otlp.traces:
    kind: otlp_traces
    archive: true
    endpoint: url
    protocol: {http/protobuf: "", http/json: "", else: "- only HTTP is supported; set `url` to its port, usually 4318"}
    headers: "- it may contain a secret; add it to `headers` yourself"
    timeout: timeout={}ms
    synced: {"true": "", else: "- each request is awaited"}
    duration: "- spans have no duration"
    extraenvvars: "- set options of the receiver instead"
  otlp.metrics: {endpoint: "- Prometheus and collectors can read /metrics on port 2801"}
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
    tags: "- the tags are fixed"
  wavefront: {endpointhost: "- collectors can read /metrics on port 2801"}
  influxdb:
    kind: influxdb
    archive: true
    hostport: url
    organization: organization
    bucket: bucket
    token: secret token_file
    precision: {"ns": "", else: "- times have nanoseconds"}
    database: "- InfluxDB 1 needs the path /write?db=DATABASE in `url`, and `basic_auth`"
    user: "- InfluxDB 1 needs the path /write?db=DATABASE in `url`, and `basic_auth`"
    password: "- InfluxDB 1 needs the path /write?db=DATABASE in `url`, and `basic_auth`"
  spyderbat: {orguid: "- not supported; use `webhook`"}
  logstash: {address: "- Logstash can receive HTTP: use `webhook` and its input `http`"}

  elasticsearch:
    kind: elasticsearch
    archive: true
    hostport: url
    index: index={}-%Y.%m.%d
    suffix: {daily: "", else: "- set the date in `index`, such as falco-%Y.%m"}
    type: {_doc: "", event: "", else: "- document types no longer exist"}
    apikey: secret api_key_file
    username: basic_auth.username
    password: secret basic_auth.password_file
    pipeline: pipeline
    flattenfields: {"false": "", else: "- the index template makes it unnecessary"}
    createindextemplate: create_index_template
    numberofshards: "- set it in an index template with a higher priority"
    numberofreplicas: "- set it in an index template with a higher priority"
    batching.enabled: &batches "- alerts are sent at once, up to 1000 in a request"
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
    key: "- a key with a list cannot become a stream; set `key` to a new one"
    tls: tls
  syslog:
    kind: syslog
    archive: true
    options: {app_name: Falco}
    hint: messages have the header of RFC 5424 with the host of the alert, and the facility local0 instead of kern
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
    hint: an object has many alerts, as compressed JSON lines; its key is PREFIX/YYYY/MM/DD/HH/ID.json.gz
    bucket: bucket
    prefix: prefix
    endpoint: url
    objectcannedacl: "- add the header x-amz-acl to `headers`"
  yandex.s3:
    kind: s3
    archive: true
    hint: an object has many alerts, as compressed JSON lines; its key is PREFIX/YYYY/MM/DD/HH/ID.json.gz
    bucket: bucket
    prefix: prefix
    endpoint: url
  aws.securitylake:
    kind: security_lake
    archive: true
    hint: create a custom source with the event class Detection Finding; falcosidekick writes Security Finding, which OCSF has deprecated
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
    hint: "the topic gets notifications, after deduplication and grouping; for programs, set `mode: archive` and remove its route"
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
    invocationtype: {"requestresponse": "", else: "- the result of the function is awaited"}
    logtype: "- logs of the function are not read"
  gcp.storage:
    kind: gcp_storage
    archive: true
    hint: an object has many alerts, as compressed JSON lines; its key is PREFIX/YYYY/MM/DD/HH/ID.json.gz
    bucket: bucket
    prefix: prefix
  gcp.pubsub:
    kind: gcp_pubsub
    archive: true
    projectid: project_id
    topic: topic
    customattributes: "- the attributes are fixed"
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
    topiccreation: {"false": "", else: "- the topic must exist"}
    requiredacks: {all: "", else: "- all replicas must store an alert"}
    balancer: "- the key of a message selects its partition"
    partition: "- the key of a message selects its partition"
    async: {"false": "", else: "- all replicas must store an alert"}
    clientid: "- the client ID cannot be set; check the quotas of the brokers"
  nats:
    kind: nats
    archive: true
    hint: create a stream for the subject, or set `jetstream` to false
    hostport: hosts servers
    subjecttemplate: {"falco.<priority>.<rule>": "", else: "- write it again as `subject`"}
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
    version: {"2": "", else: "- version 2 of the API is used"}
  cloudevents:
    kind: cloudevents
    archive: true
    hint: events are structured, not binary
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
    headerauthname: "- add it to `headers` with its value"
    headerauthvalue: "- it is a secret; add it to `headers` yourself"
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
  openfaas: {functionname: "- use `webhook` with the URL of the function, such as http://gateway.openfaas:8080/function/NAME.NAMESPACE"}
  fission: {function: "- use `webhook` with the URL of the function, such as http://router.fission:80/fission-function/NAME"}
  kubeless: {function: "- the project is archived; use `webhook` with the URL of another function"}
  gcp.cloudfunctions: {name: "- use `webhook` with the URL of the function, `mode: archive` and `google_id_token`"}
  stan: {hostport: "- NATS Streaming is no longer maintained; use `nats`"}
  azure.eventhub: {name: "- use `kafka`, whose description has the options for Event Hubs"}
  gcp.chronicle: {projectid: "- create a webhook feed, and use `google_secops`"}

  # Kubernetes
  policyreport:
    kind: policy_report
    archive: true
    enabled: ""
    maxevents: max_results
    kubeconfig: "- outside of the cluster, set `url`, `ca_file` and `bearer_token_file`"
    falconamespace: "- alerts of namespaces that do not exist are in the ClusterPolicyReport"
    prunebypriority: {"false": "", else: "- the oldest results are removed"}
  webui: {url: "- the aggregator has a web UI, on port 2802"}
