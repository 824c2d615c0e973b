/* The Kubernetes Gateway API in the server: what the editors of namespaces may do with its
 * documents, their `status`, and the problems of routes that are not in effect. */
#include "cmd/server/state/module.h"

#include "cmd/modules/gateway_api/server/confine_routes.h"
#include "cmd/modules/gateway_api/server/document_status.h"

const struct server_module gateway_api_server = {
    .may_edit = confine_routes_may_edit,
    .review_whole_host = confine_routes_review_whole_host,
    .document_status = document_status,
};
