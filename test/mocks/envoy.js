/* Stands in for an Envoy as a client of xDS; it proxies nothing. It reads a bootstrap file, subscribes to everything that resources
 * refer to, by whichever API they name, and checks each against the published protos. Its state is in the file STATE.
 *
 *     node envoy.js BOOTSTRAP STATE
 *
 * It rejects resources that have the text "reject-me". */
'use strict';

const fs = require('fs');
const http2 = require('http2');
const https = require('https');
const {typeOf, toJson, check, used} = require('./envoy_protos.js');

const URLS = {
    clusters: 'config.cluster.v3.Cluster',
    endpoints: 'config.endpoint.v3.ClusterLoadAssignment',
    listeners: 'config.listener.v3.Listener',
    routes: 'config.route.v3.RouteConfiguration',
    secrets: 'extensions.transport_sockets.tls.v3.Secret',
};
const KINDS = Object.keys(URLS);
const POLL_MS = 300;
const urlOf = (kind) => 'type.googleapis.com/envoy.' + URLS[kind];
const byKind = (make) => Object.fromEntries(KINDS.map((kind) => [kind, make()]));
const isWildcard = (kind) => kind === 'listeners' || kind === 'clusters';
const readJson = (file) => JSON.parse(fs.readFileSync(file));

const bootstrap = readJson(process.argv[2]);
const resources = byKind(() => ({})), versions = byKind(() => ({})), responses = byKind(() => 0), errors = new Set();
const warming = new Set(); /* clusters that have changed, until their endpoints come */

/* kind -> name -> ConfigSource; the name '' stands for all. */
function references() {
    const found = {...byKind(() => ({})), clusters: {'': bootstrap.dynamic_resources.cds_config}, listeners: {'': bootstrap.dynamic_resources.lds_config}};
    JSON.stringify([resources.listeners, resources.clusters], (_, v) => {
        if (v?.sds_config)
            found.secrets[v.name] = v.sds_config;
        if (v?.route_config_name)
            found.routes[v.route_config_name] = v.config_source;
        if (v?.eds_cluster_config)
            found.endpoints[v.name] = v.eds_cluster_config.eds_config;
        return v;
    });
    return found;
}

function save() {
    const wanted = references();
    for (const kind of KINDS.filter((k) => !isWildcard(k)))
        Object.keys(resources[kind]).filter((name) => !wanted[kind][name]).forEach((name) => delete resources[kind][name]);
    const ready = KINDS.every((k) => Object.keys(wanted[k]).every((name) => (name ? resources[k][name] && !warming.has(name) : responses[k])));
    fs.writeFileSync(process.argv[3] + '.new', JSON.stringify({...resources, ready, responses, errors: [...errors], used: [...used]}));
    fs.renameSync(process.argv[3] + '.new', process.argv[3]);
}

/* Returns error_detail. */
function take(kind, list, isAll) {
    responses[kind]++;
    if (JSON.stringify(list).includes('reject-me'))
        return {message: 'it says reject-me'};
    const before = resources[kind];
    resources[kind] = isAll ? {} : {...before};
    for (const r of list) {
        check(typeOf(r['@type']), r);
        if (r.eds_cluster_config?.eds_config.ads && JSON.stringify(r) !== JSON.stringify(before[r.name]))
            warming.add(r.name);
        warming.delete(r.cluster_name);
        resources[kind][r.name || r.cluster_name] = r;
    }
    return undefined;
}

function server() {
    const cluster = bootstrap.static_resources.clusters[0], tls = cluster.transport_socket.typed_config.common_tls_context;
    const at = cluster.load_assignment.endpoints[0].lb_endpoints[0].endpoint.address.socket_address;
    const secret = (r) => readJson(r.sds_config.path_config_source.path).resources.find((s) => s.name === r.name);
    const own = secret(tls.tls_certificate_sds_secret_configs[0]).tls_certificate, trust = secret(tls.validation_context_sds_secret_config).validation_context;
    const name = 'URI:' + trust.match_typed_subject_alt_names[0].matcher.exact;
    return {host: at.address, port: at.port_value, ALPNProtocols: tls.alpn_protocols,
            cert: own.certificate_chain.inline_string, key: own.private_key.inline_string, ca: trust.trusted_ca.inline_string,
            checkServerIdentity: (_, c) => (c.subjectaltname.split(', ').includes(name) ? undefined : new Error('another server'))};
}

/* ---- ADS ---- */

function stream(isDelta) {
    const [Request, Response] = ['Request', 'Response'].map((m) => typeOf(`envoy.service.discovery.v3.${isDelta ? 'Delta' : ''}Discovery${m}`));
    const at = server(), session = http2.connect(`https://${at.host}:${at.port}`, at);
    const call = session.request({':method': 'POST', 'content-type': 'application/grpc', te: 'trailers',
                                  ':path': `/envoy.service.discovery.v3.AggregatedDiscoveryService/${isDelta ? 'Delta' : 'Stream'}AggregatedResources`});
    const asked = {}, nonces = {};
    /* Envoy lists its extensions there, which can take more than the window of a stream. */
    let node = {...bootstrap.node, metadata: {fields: {weft: {stringValue: bootstrap.node.metadata.weft}}}, user_agent_name: 'x'.repeat(200000)};
    let input = Buffer.alloc(0);

    function send(kind, fields) {
        const message = Request.encode({node, type_url: urlOf(kind), resource_names: asked[kind], ...fields}).finish(), head = Buffer.alloc(5);
        head.writeUInt32BE(message.length, 1);
        call.write(Buffer.concat([head, message]));
        node = undefined;
    }
    function subscribe() {
        for (const [kind, wanted] of Object.entries(references())) {
            const names = Object.keys(wanted).filter(Boolean), before = asked[kind];
            if (before ? String(before) === String(names) : Object.keys(wanted).length === 0)
                continue;
            asked[kind] = names;
            send(kind, !isDelta ? {response_nonce: nonces[kind]} : {
                resource_names_subscribe: names.filter((n) => !before?.includes(n)), resource_names_unsubscribe: before?.filter((n) => !names.includes(n)),
                initial_resource_versions: before ? {} : Object.fromEntries(Object.keys(resources[kind]).map((n) => [n, versions[kind][n]]))});
        }
    }
    function hear(r) {
        const kind = KINDS.find((k) => urlOf(k) === r.type_url), list = r.resources || [];
        const error = take(kind, isDelta ? list.map((one) => one.resource) : list, !isDelta && isWildcard(kind));
        list.forEach((one) => (versions[kind][one.name] = one.version));
        r.removed_resources?.forEach((name) => delete resources[kind][name]);
        nonces[kind] = r.nonce;
        save();
        subscribe();
        send(kind, {response_nonce: r.nonce, error_detail: error});
    }
    call.on('data', (piece) => {
        for (input = Buffer.concat([input, piece]); input.length >= 5 && input.length >= 5 + input.readUInt32BE(1);) {
            hear(toJson(Response, Response.decode(input.subarray(5, 5 + input.readUInt32BE(1)))));
            input = input.subarray(5 + input.readUInt32BE(1));
        }
    });
    call.on('trailers', (t) => errors.add(decodeURIComponent(t['grpc-message'])) && session.destroy());
    [call, session].forEach((each) => each.on('error', () => session.destroy()));
    session.on('close', () => {
        errors.add('closed');
        save();
        setTimeout(stream, POLL_MS, isDelta);
    });
    subscribe();
}

/* ---- REST and files ---- */

const rejections = byKind(() => ({})), agent = new https.Agent({keepAlive: true});

function post(kind, name) {
    return new Promise((resolve, reject) => {
        https.request({...server(), agent, method: 'POST', path: '/v3/discovery:' + kind}, async (r) => {
            const text = Buffer.concat(await r.toArray().catch(() => [])).toString();
            return r.statusCode === 200 ? resolve(JSON.parse(text)) : r.statusCode === 304 ? resolve(null) : reject(new Error(text));
        }).on('error', reject).end(JSON.stringify({node: bootstrap.node, type_url: urlOf(kind), resource_names: name ? [name] : [],
                                                   version_info: versions[kind][name], error_detail: rejections[kind][name]}));
    });
}

async function poll() {
    for (const kind of KINDS) {
        for (const [name, source] of Object.entries(references()[kind])) {
            const fetched = source.path_config_source ? fs.promises.readFile(source.path_config_source.path).then(JSON.parse) : post(kind, name);
            const r = await fetched.catch((e) => errors.add(e.message) && null);
            if (!r || r.version_info === versions[kind][name])
                continue;
            check(typeOf('envoy.service.discovery.v3.DiscoveryResponse'), r);
            rejections[kind][name] = take(kind, r.resources, isWildcard(kind));
            if (!rejections[kind][name])
                versions[kind][name] = r.version_info;
            save();
        }
    }
    save();
    setTimeout(poll, POLL_MS);
}

check(typeOf('envoy.config.bootstrap.v3.Bootstrap'), bootstrap);
used.clear();
if (bootstrap.dynamic_resources.ads_config)
    stream(bootstrap.dynamic_resources.ads_config.api_type === 'DELTA_GRPC');
else
    poll();
