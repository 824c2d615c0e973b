/* Envoy's published protos, as @grpc/grpc-js-xds carries them: decodes messages to their JSON form, and checks that form as Envoy
 * does when it loads a resource: field names, types, oneofs, deprecations and the rules of protoc-gen-validate. */
'use strict';

const fs = require('fs');
const path = require('path');
const protobuf = require('protobufjs');

const DEPS = path.join(path.dirname(require.resolve('@grpc/grpc-js-xds/package.json')), 'deps');
const FOLDERS = [...fs.readdirSync(DEPS).map((d) => path.join(DEPS, d)), path.dirname(require.resolve('protobufjs/package.json'))];
const WRAPPER = /^\.google\.protobuf\.(UInt32|UInt64|Bool)Value$/;
const root = new protobuf.Root();
const types = new Map();
const used = new Set(); /* "message field" of all that was checked */

root.resolvePath = (_, file) => FOLDERS.map((f) => path.join(f, file)).find(fs.existsSync) || file;

function typeOf(url) {
    const name = url.split('/').pop();
    if (!types.has(name)) {
        const folder = name.split('.').filter((part) => /^[a-z]/.test(part)).join('/');
        if (name.startsWith('envoy.'))
            root.loadSync(fs.readdirSync(path.join(DEPS, 'envoy-api', folder)).filter((f) => f.endsWith('.proto') && f !== 'opencensus.proto' && f !== 'trace.proto')
                              .map((f) => `${folder}/${f}`), {keepCase: true});
        types.set(name, root.lookup('.' + name));
    }
    return types.get(name);
}

const mapValues = (o, f) => Object.fromEntries(Object.entries(o).map(([k, v]) => [k, f(v)]));

/* ---- binary to JSON ---- */

function structValue(v) {
    return v.kind === 'structValue' ? mapValues(v.structValue.fields, structValue)
         : v.kind === 'listValue'   ? v.listValue.values.map(structValue)
         : v.kind === 'nullValue'   ? null : v[v.kind];
}

function toJson(type, v) {
    if (!type)
        return Buffer.isBuffer(v) ? v.toString('base64') : typeof v === 'object' ? Number(v) : v;
    if (type instanceof protobuf.Enum)
        return type.name === 'StatusCode' ? v : type.valuesById[v];
    if (WRAPPER.test(type.fullName))
        return toJson(null, v.value);
    if (type.fullName === '.google.protobuf.Duration')
        return `${v.seconds}${v.nanos ? (v.nanos / 1e9).toFixed(3).slice(1) : ''}s`;
    if (type.fullName === '.google.protobuf.Struct')
        return mapValues(v.fields, structValue);
    if (type.fullName === '.google.protobuf.Any')
        return {'@type': v.type_url, ...toJson(typeOf(v.type_url), typeOf(v.type_url).decode(v.value))};
    const out = {};
    for (const f of type.fieldsArray.filter((f) => Object.hasOwn(v, f.name))) {
        const one = (x) => toJson(f.resolve().resolvedType, x), value = v[f.name];
        if (!(f.map || f.repeated) || Object.keys(value).length > 0)
            out[f.name] = f.map ? mapValues(value, one) : f.repeated ? value.map(one) : one(value);
    }
    return out;
}

/* ---- checks ---- */

function need(condition, where, what) {
    if (!condition)
        throw new Error(`${where}: ${what}`);
}

function checkBounds(rules, n, where) {
    const number = (b) => (typeof b === 'object' ? (b.seconds || 0) + (b.nanos || 0) / 1e9 : b);
    for (const [name, holds] of Object.entries({gt: (b) => n > b, gte: (b) => n >= b, lt: (b) => n < b, lte: (b) => n <= b}))
        need(!(name in rules) || holds(number(rules[name])), where, `${n} is not ${name} ${JSON.stringify(rules[name])}`);
}

/* A rule that is not in this list fails the check, so that none is passed over when the protos or the resources change. */
const KNOWN_RULES = new Set(['gt', 'gte', 'lt', 'lte', 'const', 'required', 'defined_only', 'min_len', 'max_len', 'min_bytes', 'max_bytes',
                             'ignore_empty', 'well_known_regex', 'strict', 'min_items', 'max_items', 'items', 'min_pairs', 'keys', 'not_in']);
const RANGES = {uint32: [0, 2 ** 32 - 1], int32: [-(2 ** 31), 2 ** 31 - 1], uint64: [0, 2 ** 64]};

function checkText(rules, v, where) {
    need(typeof v === 'string', where, 'no string');
    if (rules.ignore_empty && v === '')
        return;
    need([...v].length >= (rules.min_len || 0) && Buffer.byteLength(v) >= (rules.min_bytes || 0), where, 'too short');
    need([...v].length <= (rules.max_len || Infinity) && Buffer.byteLength(v) <= (rules.max_bytes || Infinity), where, 'too long');
    need(!rules.well_known_regex || rules.strict === false || v === '', where, 'the strict form of headers is not implemented');
    need(!rules.well_known_regex || !['\0', '\r', '\n'].some((c) => v.includes(c)), where, 'not fit for a header');
}

function checkValue(f, all, v, where) {
    const type = f.resolvedType, rules = Object.values(all)[0] || {};
    const scalar = !type ? f.type : WRAPPER.test(type.fullName) ? type.fields.value.type : null;
    if (scalar === 'string' || scalar === 'bytes') {
        checkText(rules, v, where);
    } else if (scalar === 'bool') {
        need(v === (rules.const ?? Boolean(v)), where, 'no valid boolean');
    } else if (scalar) {
        need(typeof v === 'number' && (scalar === 'double' || Number.isInteger(v)), where, `no ${scalar}`);
        checkBounds(rules, v, where);
        checkBounds(RANGES[scalar] ? {gte: RANGES[scalar][0], lte: RANGES[scalar][1]} : {}, v, where);
    } else if (type instanceof protobuf.Enum) {
        need(v in type.values || v in type.valuesById, where, `no value ${v}`);
        need(![rules.not_in ?? []].flat().includes(type.values[v] ?? v), where, `${v} is excluded`);
    } else if (type.fullName === '.google.protobuf.Duration') {
        need(/^\d+(\.\d{3})?s$/.test(v), where, 'no duration');
        checkBounds(rules, parseFloat(v), where);
    } else if (type.fullName !== '.google.protobuf.Struct') {
        need(('@type' in v) === (type.fullName === '.google.protobuf.Any'), where, '@type belongs to Any alone');
        check(v['@type'] ? typeOf(v['@type']) : type, v, where);
    }
}

function checkField(f, v, where) {
    const all = Object.assign({}, ...(f.parsedOptions || []).map((o) => o['(validate.rules)']));
    if (v === undefined) {
        if (!f.partOf && !f.repeated && !f.map && !f.resolvedType)
            checkValue(f, all, f.type === 'string' || f.type === 'bytes' ? '' : f.type === 'bool' ? false : 0, where);
        need(f.partOf || !Object.values(all).some((r) => r.required || r.min_items || r.min_pairs), where, 'required');
        return;
    }
    used.add(`${f.parent.fullName.slice(1)} ${f.name}`);
    for (const rules of [...Object.values(all), ...Object.values(all.repeated?.items || {})])
        Object.keys(rules).forEach((name) => need(KNOWN_RULES.has(name), where, `the rule ${name} is not implemented`));
    need(!f.getOption('deprecated'), where, 'deprecated');
    need(Array.isArray(v) === f.repeated, where, f.repeated ? 'no list' : 'a list');
    need(!f.repeated || v.length >= (all.repeated?.min_items || 0), where, 'too few');
    need(!f.repeated || v.length <= (all.repeated?.max_items || Infinity), where, 'too many');
    need(!f.map || Object.keys(v).length >= (all.map?.min_pairs || 0), where, 'too few');
    Object.keys(f.map ? v : {}).forEach((key) => checkText(all.map?.keys?.string || {}, key, where));
    for (const one of f.map ? Object.values(v) : f.repeated ? v : [v])
        checkValue(f, f.map ? {} : f.repeated ? all.repeated?.items || {} : all, one, where);
}

function check(type, json, where = type.name) {
    for (const name of Object.keys(json))
        need(name === '@type' || type.fields[name], where, `no field ${name}`);
    for (const o of type.oneofsArray) {
        const count = o.oneof.filter((name) => name in json).length;
        need(count === 1 || (count === 0 && !o.getOption('(validate.required)')), where, `${count} of ${o.name}`);
    }
    for (const f of type.fieldsArray)
        checkField(f.resolve(), json[f.name], `${where}.${f.name}`);
}

module.exports = {typeOf, toJson, check, used};

/* node envoy_protos.js FILE...: prints what is wrong with the resources in files of `weft export xds`. */
if (require.main === module) {
    for (const file of process.argv.slice(2)) {
        for (const resource of JSON.parse(fs.readFileSync(file)).resources || []) {
            try {
                check(typeOf(resource['@type']), resource);
            } catch (e) {
                console.log(`${path.basename(path.dirname(file))}: ${e.message}`);
            }
        }
    }
}
