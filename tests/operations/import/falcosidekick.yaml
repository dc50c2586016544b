# Every falcosidekick setting, with all outputs enabled. SECRET marks values that must never be printed.
listenaddress: "10.0.0.1"
listenport: 2801
debug: true
customfields: {cluster: production, region: eu}
customtags: [team-a]
templatedfields: {team: '{{ or (index . "k8s.ns.labels.team") "none" }}'}
bracketreplacer: "_"
outputFieldFormat: "<timestamp>: <priority> <output>"
mutualtlsfilespath: /etc/certs
mutualtlsclient: {certfile: CLIENT_CERT, keyfile: CLIENT_KEY, cacertfile: CA_FILE}
tlsclient: {cacertfile: CA_FILE}
tlsserver:
  deploy: true
  certfile: CERT_FILE
  keyfile: KEY_FILE
  mutualtls: true
  cacertfile: CA_FILE
  notlsport: 2811
  notlspaths: [/metrics, /healthz]

slack: {webhookurl: "https://hooks.slack.com/services/SECRET", channel: "#falco", footer: x, icon: x, username: Falco, outputformat: fields, minimumpriority: critical, messageformat: 'Alert: *{{ .Rule }}*'}
rocketchat: {webhookurl: "https://chat/hooks/SECRET", icon: x, username: Falco, outputformat: all, minimumpriority: error, messageformat: x, mutualtls: true, checkcert: true}
mattermost: {webhookurl: "https://mm/hooks/SECRET", footer: x, icon: x, username: Falco, outputformat: text, minimumpriority: warning, messageformat: x, mutualtls: false, checkcert: false}
teams: {webhookurl: "https://teams/SECRET", activityimage: x, outputformat: facts, minimumpriority: notice}
webex: {webhookurl: "https://webexapis.com/v1/webhooks/incoming/SECRET", minimumpriority: informational}
discord: {webhookurl: "https://discord.com/api/webhooks/SECRET", icon: x, minimumpriority: debug}
googlechat: {webhookurl: "https://chat.googleapis.com/v1/spaces/SECRET", outputformat: all, minimumpriority: "", messageformat: x}
cliq: {webhookurl: "https://cliq.zoho.eu/SECRET", icon: x, useemoji: true, outputformat: all, messageformat: x, minimumpriority: alert}
telegram: {token: SECRET, chatid: -1001234567890, messagethreadid: 7, host: "https://api.telegram.org", minimumpriority: emergency, checkcert: true}

alertmanager:
  hostport: ["http://alertmanager-1:9093", "http://alertmanager-2:9093"]
  endpoint: /api/v2/alerts
  expiresafter: 900
  extralabels: "a:b"
  extraannotations: "a:b"
  customseveritymap: "critical:page"
  dropeventdefaultpriority: critical
  dropeventthresholds: "10000:critical, 1000:critical"
  customHeaders: {X-Team: security, Authorization: Bearer SECRET}
  minimumpriority: error
  mutualtls: true
  checkcert: true
opsgenie: {apikey: SECRET, region: eu, minimumpriority: "", mutualtls: false, checkcert: true}
pagerduty: {routingkey: SECRET, region: eu, minimumpriority: critical}
grafanaoncall: {webhookurl: "https://oncall/SECRET", customheaders: {X-Key: SECRET}, minimumpriority: "", mutualtls: false, checkcert: true}
gotify: {hostport: "http://gotify:80", token: SECRET, format: markdown, minimumpriority: "", checkcert: true}
smtp: {hostport: "mail.example.org:587", tls: true, from: falco@example.org, to: "a@example.org, b@example.org", outputformat: html, minimumpriority: critical, authmechanism: plain, user: falco, password: SECRET, token: SECRET, identity: x, trace: x}

datadog: {apikey: SECRET, host: "https://api.datadoghq.eu", minimumpriority: ""}
datadoglogs: {apikey: SECRET, host: "https://http-intake.logs.datadoghq.eu/", service: falco, minimumpriority: ""}
loki: {hostport: "http://loki:3100", endpoint: /loki/api/v1/push, tenant: "1", user: u, apikey: SECRET, format: json, extralabels: x, customHeaders: "X-A:b", minimumpriority: error, maxconcurrentrequests: 1, mutualtls: false, checkcert: true}
elasticsearch:
  hostport: "http://elasticsearch:9200"
  index: falco
  type: _doc
  suffix: monthly
  minimumpriority: ""
  apikey: ""
  username: elastic
  password: SECRET
  pipeline: alerts
  flattenfields: true
  createindextemplate: true
  numberofshards: 3
  numberofreplicas: 3
  customheaders: {}
  enablecompression: true
  maxconcurrentrequests: 1
  batching: {enabled: true, batchsize: 5242880, flushinterval: 1s}
  mutualtls: false
  checkcert: true
grafana: {hostport: "http://grafana:3000", apikey: SECRET, dashboardid: 1, panelid: 1, allfieldsastags: true, customheaders: {}, minimumpriority: "", mutualtls: false, checkcert: true}
dynatrace: {apitoken: SECRET, apiurl: "https://x.live.dynatrace.com/api", minimumpriority: "", checkcert: true}
sumologic: {receiverurl: "https://endpoint.sumologic.com/SECRET", sourcecategory: falco, sourcehost: x, name: x, minimumpriority: "", checkcert: true}
quickwit: {hostport: "http://quickwit:7280", apiendpoint: /api/v1, index: falco, version: "0.7", autocreateindex: true, customHeaders: {}, minimumpriority: "", mutualtls: false, checkcert: true}
openobserve: {hostport: "http://openobserve:5080", organizationname: default, streamname: falco, username: u, password: SECRET, customheaders: {}, minimumpriority: "", mutualtls: false, checkcert: true}
zincsearch: {hostport: "http://zincsearch:4080", index: falco, username: u, password: SECRET, minimumpriority: "", checkcert: true}
splunk: {host: "https://splunk:8088", token: SECRET, customheaders: {}, minimumpriority: "", checkcert: true}
timescaledb: {host: timescale, port: 5432, user: falco, password: SECRET, database: falco, hypertablename: falco_events, minimumpriority: ""}
redis: {address: "redis:6379", username: u, password: SECRET, database: 0, storagetype: list, key: falco, tls: false, mutualtls: false, checkcert: true, minimumpriority: ""}
syslog: {host: siem, port: 514, protocol: tcp, format: cef, minimumpriority: ""}
logstash: {address: logstash, port: 5044, tls: false, mutualtls: false, checkcert: true, certfile: x, keyfile: x, cacertfile: x, minimumpriority: "", tags: [falco]}
otlp:
  logs: {endpoint: "http://collector:4318", protocol: grpc, timeout: 10000, headers: SECRET, synced: false, extraenvvars: {A: b}, minimumpriority: "", checkcert: true}
  traces: {endpoint: "http://collector:4317", protocol: grpc, timeout: 10000, headers: x, synced: false, duration: 1000, extraenvvars: {}, minimumpriority: "", checkcert: true}
  metrics: {endpoint: "http://collector:4317", protocol: grpc, timeout: 10000, headers: x, extraattributes: x, extraenvvars: {}, minimumpriority: "", checkcert: true}
prometheus: {extralabels: "proc.name"}
statsd: {forwarder: "localhost:8125", namespace: falcosidekick.}
dogstatsd: {forwarder: "localhost:8125", namespace: falcosidekick., tags: x}
influxdb: {hostport: "http://influxdb:8086", database: falco, organization: x, bucket: x, precision: ns, user: u, password: SECRET, token: SECRET, minimumpriority: "", mutualtls: false, checkcert: true}
wavefront: {endpointtype: direct, endpointhost: x, endpointtoken: SECRET, endpointmetricport: 2878, metricname: falco.alert, flushintervalseconds: 1, batchsize: 10000, minimumpriority: ""}
spyderbat: {orguid: x, apikey: SECRET, apiurl: x, source: x, sourcedescription: x, minimumpriority: ""}

webhook: {address: "http://soar:8080/hook", method: PUT, customHeaders: {X-Token: SECRET, X-Team: a}, minimumpriority: "", mutualtls: false, checkcert: true}
nodered: {address: "http://nodered:1880/falco", user: u, password: SECRET, customheaders: {}, minimumpriority: "", checkcert: true}
n8n: {address: "http://n8n:5678/webhook/6b1c9c0a-SECRET", user: u, password: SECRET, headerauthname: x, headerauthvalue: SECRET, minimumpriority: "", checkcert: true}
talon: {address: "http://talon:2803", minimumpriority: "", checkcert: true}
cloudevents: {address: "http://broker/default", extensions: {a: b}, minimumpriority: "", mutualtls: false, checkcert: true}
tekton: {eventlistener: "http://el-falco:8080", minimumpriority: "", checkcert: true}
kafka: {hostport: "kafka-1:9092,kafka-2:9092", topic: falco, topiccreation: false, sasl: SCRAM_SHA512, username: u, password: SECRET, balancer: round_robin, compression: LZ4, tls: true, async: true, requiredacks: NONE, partition: 0, clientid: x, minimumpriority: ""}
nats: {hostport: "nats://nats:4222", subjecttemplate: "falco.<priority>.<rule>", minimumpriority: "", mutualtls: false, checkcert: true}
rabbitmq: {url: "amqp://user:SECRET@rabbitmq:5672/", queue: falco, minimumpriority: ""}
mqtt: {broker: "tcp://mqtt:1883", topic: falco/events, qos: 0, retained: false, user: u, password: SECRET, checkcert: true, minimumpriority: ""}
kafkarest: {address: "http://kafka-rest:8082/topics/falco", version: 2, minimumpriority: "", mutualtls: false, checkcert: true}
openfaas: {gatewaynamespace: openfaas, gatewayservice: gateway, gatewayport: 8080, functionname: f, functionnamespace: x, kubeconfig: x, minimumpriority: "", mutualtls: false, checkcert: true}
fission: {routernamespace: fission, routerservice: router, routerport: 80, function: f, kubeconfig: x, minimumpriority: "", mutualtls: false, checkcert: true}
kubeless: {namespace: x, function: f, port: 8080, kubeconfig: x, minimumpriority: "", mutualtls: false, checkcert: true}
stan: {hostport: "nats://stan:4222", clusterid: x, clientid: x, subjecttemplate: x, minimumpriority: "", mutualtls: false, checkcert: true}
aws:
  accesskeyid: SECRET
  secretaccesskey: SECRET
  region: eu-central-1
  rolearn: "arn:aws:iam::123456789012:role/falco"
  externalid: x
  checkidentity: true
  cloudwatchlogs: {loggroup: /falco, logstream: alerts, minimumpriority: ""}
  lambda: {functionname: alerts, minimumpriority: ""}
  sns: {topicarn: "arn:aws:sns:eu-central-1:123456789012:alerts", rawjson: false, minimumpriority: critical}
  sqs: {url: "https://sqs.eu-central-1.amazonaws.com/123456789012/alerts", minimumpriority: ""}
  s3: {bucket: alerts, prefix: falco, endpoint: "https://s3.example.org", objectcannedacl: bucket-owner-full-control, minimumpriority: ""}
  kinesis: {streamname: alerts, minimumpriority: ""}
  securitylake: {bucket: x, region: x, prefix: x, accountid: x, interval: 5, batchsize: 1000, minimumpriority: ""}
gcp:
  workloadidentity: false
  cloudfunctions: {name: f, minimumpriority: ""}
  cloudrun: {endpoint: "https://f.run.app", jwt: SECRET, minimumpriority: ""}
  pubsub: {projectid: project, topic: alerts, customattributes: {a: b}, minimumpriority: ""}
  storage: {bucket: alerts, prefix: falco, minimumpriority: ""}
  chronicle: {projectid: x, instanceid: x, region: x, logtype: x, minimumpriority: ""}
azure: {eventhub: {name: x, namespace: x, minimumpriority: ""}}
yandex:
  accesskeyid: SECRET
  secretaccesskey: SECRET
  region: x
  s3: {endpoint: "https://storage.yandexcloud.net", bucket: x, prefix: x, minimumpriority: ""}
  datastreams: {endpoint: "https://yds.serverless.yandexcloud.net", streamname: x, minimumpriority: ""}
policyreport: {enabled: true, kubeconfig: x, minimumpriority: "", maxevents: 1000, prunebypriority: false}
webui: {url: "http://ui:2802"}
