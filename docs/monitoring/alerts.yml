groups:
  - name: weft
    rules:
      # One cause gives one critical alert. The servers judge the traffic and name its causes in weft_causes; victims raise nothing.
      # A summary is looked up in weft_cause_info, since a label that changes would resolve its alert.
      # The counts of the agents decide only while no server judges. The ranges of a minute bridge the restart of a server.
      - alert: WeftDown
        expr: up{job=~"weft-.*"} == 0 unless on (host) label_replace(max_over_time(weft_hosts_accounted[1m]), "host", "$1", "at_host", "(.+)")
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} does not respond at {{ $labels.instance }}"
          action: "Is the host up? On it: systemctl status weft-agent (or weft-server), then journalctl -u weft-agent -e. Other hosts use its endpoints last."
      - alert: WeftDown
        expr: up{job=~"weft-.*"} == 0 and on (host) label_replace(max_over_time(weft_hosts_accounted{reason="stopped"}[1m]), "host", "$1", "at_host", "(.+)")
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "the agent of {{ $labels.host }} was stopped"
          action: "Start it again with systemctl start weft-agent, or remove the host with weft host remove. Hosts that come and go should join with --remove-after."
      - alert: WeftPlaceFails
        expr: max by (kind, at_zone, at_host) (max_over_time(weft_causes{kind=~"zone|host", critical="true"}[1m]))
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{kind=%q, at_zone=%q, at_host=%q}` $labels.kind $labels.at_zone $labels.at_host | query }}{{ . | first | label "summary" }}
            {{- else }}{{ $labels.kind }} {{ $labels.at_zone }}{{ $labels.at_host }} is away or fails its calls{{ end }}
          action: "On the server: weft status names the hosts, and the services that suffer."
      - alert: WeftServiceFails
        # Without a server: weft_calls_total has the definition of weft status. Istio's metrics stand in for Envoys, and the destination
        # for callers without an agent. Two minutes of calls without a failure end the alert.
        expr: |
          max by (destination_service) (max_over_time(weft_causes{kind=~"failing|instance|path|limit", level="error", critical="true", protocol="http", service!="no service"}[1m]))
          or
          (sum by (destination_service) (rate(weft_calls_total{reporter="source", protocol="http", destination_service!="unknown", result="failed"}[5m]))
            / sum by (destination_service) (rate(weft_calls_total{reporter="source", protocol="http", destination_service!="unknown"}[5m])) > 0.05
            unless on (destination_service) weft_expected{kind="cancelled"}
          or
          sum by (destination_service) (rate(istio_requests_total{reporter="source", response_code=~"5.."}[5m]))
            / sum by (destination_service) (rate(istio_requests_total{reporter="source"}[5m])) > 0.05
          or
          sum by (destination_service) (rate(istio_requests_total{reporter="destination", source_workload="unknown", response_code=~"5.."}[5m]))
            / sum by (destination_service) (rate(istio_requests_total{reporter="destination"}[5m])) > 0.05)
          unless on (destination_service) (
            sum by (destination_service) (rate(weft_calls_total{result="failed"}[2m])) == 0
              and sum by (destination_service) (rate(weft_calls_total[2m])) > 0)
          unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}requests to {{ $labels.destination_service }} fail{{ end }}
          action: "On the server: weft status has the cause, the services that suffer from it, and the last change; weft explain ID shows one request on all hosts."
      - alert: WeftGrpcServiceFails
        # UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE and DATA_LOSS, which come with HTTP status 200
        expr: |
          max by (destination_service) (max_over_time(weft_causes{kind=~"failing|instance|path|limit", level="error", critical="true", protocol="grpc", service!="no service"}[1m]))
          or
          (sum by (destination_service) (rate(weft_calls_total{reporter="source", protocol="grpc", result="failed"}[5m]))
            / sum by (destination_service) (rate(weft_calls_total{reporter="source", protocol="grpc"}[5m])) > 0.05
          or
          sum by (destination_service) (rate(istio_requests_total{reporter="source", grpc_response_status=~"2|4|12|13|14|15", response_code!~"5.."}[5m]))
            / sum by (destination_service) (rate(istio_requests_total{reporter="source", request_protocol="grpc"}[5m])) > 0.05)
          unless on (destination_service) (
            sum by (destination_service) (rate(weft_calls_total{result="failed"}[2m])) == 0
              and sum by (destination_service) (rate(weft_calls_total[2m])) > 0)
          unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}gRPC calls to {{ $labels.destination_service }} fail{{ end }}
          action: "The label grpc_response_status of istio_requests_total has the codes. On the server: weft status has the cause; weft explain ID shows one call on all hosts."
      - alert: WeftTcpServiceFails
        # The service's agent accepts a connection before it finds that the application is down, so both reporters count.
        expr: |
          max by (destination_service) (max_over_time(weft_causes{kind=~"failing|instance|path|limit", level="error", critical="true", protocol="tcp", service!="no service"}[1m]))
          or
          (sum by (destination_service, reporter) (rate(weft_calls_total{reporter="source", protocol="tcp", destination_service!="unknown", result="failed"}[5m]))
            / sum by (destination_service, reporter) (rate(weft_calls_total{reporter="source", protocol="tcp"}[5m])) > 0.05
          or
          sum by (destination_service, reporter) (rate(istio_tcp_connections_closed_total{response_flags=~".*(UF|UH|UO|NR|NC).*"}[5m]))
            / sum by (destination_service, reporter) (rate(istio_tcp_connections_opened_total[5m])) > 0.05)
          unless on (destination_service) (
            sum by (destination_service) (rate(weft_calls_total{result="failed"}[2m])) == 0
              and sum by (destination_service) (rate(weft_calls_total[2m])) > 0)
          unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}TCP connections to {{ $labels.destination_service }} fail{{ end }}
          action: "On the server: weft status says why there was no connection, and whether the service has healthy endpoints."
      - alert: WeftNoRoute
        expr: |
          max(max_over_time(weft_causes{kind=~"failing|limit", critical="true", service="no service"}[1m]))
          or max(weft_findings{kind="failing", service="no service"}) unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{service=%q}` "no service" | query }}{{ . | first | label "summary" }}
            {{- else }}a gateway has no route for nearly all of its requests{{ end }}
          action: "On the server: weft status names the gateway and the last change; weft failures --all has the hosts that were asked for."
      - alert: WeftServiceRejects
        expr: max by (destination_service) (max_over_time(weft_causes{kind="rejected", critical="true"}[1m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}calls to {{ $labels.destination_service }} are refused or get a 4xx{{ end }}
          action: "On the server: weft status says whether a policy, a rate limit or the application rejects them."
      - alert: WeftServiceRejects
        expr: |
          max by (destination_service) (max_over_time(weft_causes{kind="rejected", critical="false"}[1m]))
          or
          sum by (destination_service) (rate(weft_calls_total{reporter="source", destination_service!="unknown", result=~"client_error|refused"}[5m]))
            / sum by (destination_service) (rate(weft_calls_total{reporter="source", destination_service!="unknown"}[5m])) > 0.9
            unless on (destination_service) weft_expected{kind="rejected"}
            unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}most calls to {{ $labels.destination_service }} are refused or get a 4xx{{ end }}
          action: "On the server: weft status says whether a policy, a rate limit or the application rejects them."
      - alert: WeftRetryStorm
        expr: max by (destination_service) (max_over_time(weft_causes{kind="retries", critical="true"}[1m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}retries multiply the load of {{ $labels.destination_service }}{{ end }}
          action: "On the server: weft status says why tries fail. Correct that, or lower retries.attempts in the VirtualService."
      - alert: WeftRetryStorm
        expr: |
          max by (destination_service) (max_over_time(weft_causes{kind="retries", critical="false"}[1m]))
          or
          sum by (destination_service) (rate(weft_calls_retried_total{reporter="source", destination_service!="unknown"}[5m]))
            / sum by (destination_service) (rate(weft_calls_total{reporter="source", destination_service!="unknown"}[5m])) > 0.5
            unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{destination_service=%q}` $labels.destination_service | query }}{{ . | first | label "summary" }}
            {{- else }}retries add half or more to the load of {{ $labels.destination_service }}{{ end }}
          action: "On the server: weft status says why tries fail. Correct that, or lower retries.attempts in the VirtualService."
      - alert: WeftFinding
        # A rate limit, and the other causes while they make calls fail, such as a database that does not answer.
        expr: |
          max without (instance, critical) (max_over_time(weft_causes{critical="true", kind!~"zone|host|rejected|retries", service!="no service"}[1m]))
          unless max without (instance, critical) (max_over_time(weft_causes{kind=~"failing|instance|path|limit", level="error", protocol!=""}[1m]))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{kind=%q, destination_service=%q, at_host=%q, at_zone=%q}` $labels.kind $labels.destination_service $labels.at_host $labels.at_zone | query }}{{ . | first | label "summary" }}
            {{- else }}a finding of kind {{ $labels.kind }} about {{ $labels.service }} {{ $labels.service_instance }} {{ $labels.at_host }} {{ $labels.at_zone }}{{ end }}
          action: "On the server: weft status has the figures, the cause and the remedy."
      - alert: WeftFinding
        # What fails no call: a hang, slowness, traffic that stops or surges, an avoided instance, or a wrong clock.
        expr: |
          max without (instance, critical) (max_over_time(weft_causes{critical="false", kind!~"rejected|retries"}[1m]))
          or max without (instance) (weft_findings{kind!="retries"}) > 0 unless on () max_over_time(weft_traffic_judged[1m]) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ with printf `weft_cause_info{kind=%q, destination_service=%q, at_host=%q, at_zone=%q}` $labels.kind $labels.destination_service $labels.at_host $labels.at_zone | query }}{{ . | first | label "summary" }}
            {{- else }}a finding of kind {{ $labels.kind }} about {{ $labels.service }} {{ $labels.service_instance }} {{ $labels.at_host }} {{ $labels.at_zone }}{{ end }}
          action: "On the server: weft status has the figures, the cause and the remedy."
      - alert: WeftCertificateEnds
        expr: weft_certificate_expiry_seconds < 86400 or weft_server_certificate_expiry_seconds < 86400
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "a certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }} and was not renewed"
          action: "On the host: weft status shows why the server is unreachable, or its response. Compare the clocks. Once the certificate expires, mutual TLS with this host fails."
      - alert: WeftAuthorityEnds
        expr: citadel_server_cert_chain_expiry_seconds < 90 * 86400 or citadel_server_root_cert_expiry_seconds < 180 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "the issuer or the root of the mesh expires in {{ $value | humanizeDuration }}"
          action: "On the server: weft ca status says which, and what to do; weft ca rotate replaces it without interrupting traffic."
      - alert: WeftNoServer
        expr: weft_control_plane_connected == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had no session to a server for 10 minutes"
          action: "Traffic follows the last configuration; changes do not arrive. On the host: weft status. On the server: systemctl status weft-server, and its port 15012."
      - alert: WeftNoWriter
        expr: max by (job) (weft_server_writer) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no server is the writer, so nothing can change, join or renew its certificate"
          action: "On any server: weft status. Check that a majority of etcd's members runs."
      - alert: WeftServerMissing
        expr: max by (job, state) (weft_servers{state!="up"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} of the servers are {{ $labels.state }}"
          action: "On any server: weft status names them. Start a server that is down, or remove it with weft server remove."
      - alert: WeftHostsCannotFailOver
        expr: sum by (job) (weft_hosts_with_one_server) > 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} hosts know only one of the servers"
          action: "weft status lists them. Upgrade their agents; give an Envoy a name that leads to all servers."
      - alert: WeftServerStale
        expr: weft_store_stale == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not follow etcd"
          action: "On that server: weft status names the cause and its remedy. While all servers are stale nothing changes, and no certificate is renewed."
      - alert: WeftEtcdFull
        expr: weft_problems{code="etcd-full"} > 0
        labels: {severity: critical}
        annotations:
          summary: "etcd's quota is used up: nothing changes, and no certificate is renewed"
          action: "Run etcdctl compact and etcdctl defrag, or raise --quota-backend-bytes. Then run etcdctl alarm disarm."
      - alert: WeftConfigurationRejected
        expr: weft_revision{job="weft-agents"} < scalar(max(weft_revision{job="weft-server"})) and weft_control_plane_connected == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not have the newest configuration"
          action: "On the server: weft status says what the agent refuses; it keeps its previous configuration. Apply the previous documents again, or upgrade the agent."
      - alert: WeftNotCaptured
        expr: weft_capture_state{backend!="off"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "connections of {{ $labels.instance }} do not go through the mesh"
          action: "Another program may have changed nftables, or the kernel lacks a module: journalctl -u weft-agent -e names it. The agent retries automatically."
      - alert: WeftScriptFails
        expr: increase(weft_script_failures_total[5m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "a Lua script fails on {{ $labels.instance }}: requests are refused, or pass without it"
          action: "On that host: journalctl -u weft-agent -e names the script and its error. Correct the TrafficExtension."
      - alert: WeftProblem
        expr: weft_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports the problem {{ $labels.code }}"
          action: "On the server or on that host: weft status describes the problem and its remedy. docs/reference/problems.md lists the codes."
      - alert: WeftBackupOld
        expr: time() - max by (job) (weft_backup_timestamp_seconds) > 2 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "no server has made a backup for two days"
          action: "On a server: weft status says why. A server makes daily backups if its server.ini has keep_backups."
      - alert: WeftBackupNotCopied
        expr: time() - max by (job) (weft_backup_copy_timestamp_seconds) > 2 * 86400 < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "no backup was copied off a server for {{ $value | humanizeDuration }}"
          action: "On a server: weft status. Each server needs backup_command in its server.ini."
      - alert: WeftRootCopiesEnd
        expr: min by (job) (weft_expiry_timestamp_seconds{kind="former-root"}) - time() < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "older copies of the mesh's root.crt expire in {{ $value | humanizeDuration }}"
          action: "Copy /var/lib/weft/ca/root.crt of a server to Prometheus and to all else that has one. Then silence this alert."
      - alert: WeftConntrackFull
        # WeftProblem warns from 80%. A full table also drops connections that no agent counts.
        expr: weft_conntrack_entries / weft_conntrack_entries_limit > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "the table for connection tracking of {{ $labels.instance }} is {{ $value | humanizePercentage }} full"
          action: "On the host: raise conntrack_max in agent.ini, and restart the agent. conntrack -L shows what fills the table."
