/* Exchanges services with a Kubernetes cluster that has Istio: weft export istio, and the part of
 * weft convert that reads the cluster's Services and EnvoyFilters. */
#include "cmd/cli/module.h"
#include "cmd/ctl/convert.h"
#include "cmd/modules/kubernetes/cli/cluster_services.h"
#include "cmd/modules/kubernetes/cli/envoy_filter.h"
#include "mesh/os/file.h"
#include "mesh/schema/identity.h"

/* Limit (Documents): Size of an input of `weft convert --cluster`, which is read into memory.
 * If exceeded: It is refused; convert one namespace at a time. */
#define CLUSTER_BYTES (1u << 30)

extern const struct command export_istio_command;

static int read_standard_input(files_visit *visit, void *arg, struct err *err)
{
    struct buf text;
    int rc;

    buf_init(&text, CLUSTER_BYTES);
    rc = file_read_input("-", &text, err) ? -1 : visit(arg, STR("(stdin)"), buf_str(&text), err);
    buf_done(&text);
    return rc;
}

static int read_cluster(const struct args *a, files_visit *visit, void *arg, struct err *err)
{
    const int rc = args_has(a, "file") || a->rest_count > 0
                       ? files_each_within(a, CLUSTER_BYTES, visit, arg, err)
                       : read_standard_input(visit, arg, err);

    if (rc && err->code == ERR_LIMIT)
        return err_wrap(
            err, "convert one namespace at a time, and apply each with an --owner of its own");
    return rc;
}

static int convert_cluster(const struct args *a)
{
    struct cluster_services cluster = {.network = str_from(args_text(a, "cluster", NULL)),
                                       .domain = str_from(args_text(a, "domain", "cluster.local")),
                                       .trust_domain =
                                           str_from(args_text(a, "trust-domain", "cluster.local"))};
    const struct convert_source source = {cluster_services_survey, cluster_services_translate,
                                          &cluster, read_cluster, "Service that can be converted"};
    int code;

    if (!identity_trust_domain_ok(cluster.trust_domain))
        return command_usage_error(
            "--trust-domain is a name such as cluster.local, without spiffe://");
    code = convert_from(a, &source);
    multimap_done(&cluster.pods);
    multimap_done(&cluster.templates);
    map_done(&cluster.ambient);
    return code;
}

static int convert(const struct args *a)
{
    struct envoy_filters filters = {0};
    const struct convert_source source = {
        .survey = envoy_filter_survey, .translate = envoy_filter_translate, .arg = &filters};

    if (args_has(a, "derived")
            ? args_refuse(a, "cluster trust-domain", "with --derived")
            : !args_has(a, "cluster") && args_refuse(a, "domain trust-domain", "without --cluster"))
        return EXIT_USAGE;
    return args_has(a, "cluster") ? convert_cluster(a) : convert_from(a, &source);
}

static const struct flag flags[] = {
    {"cluster", 0, FLAG_TEXT, "NETWORK",
     "Turn the Services and Pods of a cluster with Istio into ServiceEntries behind the gateway of "
     "this network."},
    {"trust-domain", 0, FLAG_TEXT, "DOMAIN",
     "With --cluster: the cluster's trust domain (default cluster.local)."},
};

static const struct command_addition additions[] = {
    {"convert", &flags[0], 1, "output", convert},
    {"convert", &flags[1], 1, "domain", NULL},
    {0},
};

const struct cli_module kubernetes_cli = {
    .commands = &export_istio_command,
    .command_count = 1,
    .follows = "export xds",
    .group = "services",
    .additions = additions,
};
