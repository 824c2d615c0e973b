/* Exports the services and roots of the mesh as documents for a cluster with Istio. */
#include "cmd/server/state/module.h"
#include "cmd/modules/kubernetes/server/api_export.h"

/* clang-format off */
static const struct api_route routes[] = {
    {"GET", "/v1/export/istio", ACCESS_VIEW, api_export_istio,
     .summary = "Describe the services and roots for a cluster with Istio", .query = api_export_query},
    {0},
};
/* clang-format on */

const struct server_module kubernetes_server = {
    .routes = routes,
};
