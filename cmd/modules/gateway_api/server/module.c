/* The Kubernetes Gateway API in the server: what the editors of namespaces may do with its
 * documents, the checks of a change, their `status`, and the problems of routes that are not in
 * effect. */
#include "cmd/server/state/module.h"

#include "cmd/modules/gateway_api/server/confine_routes.h"
#include "cmd/modules/gateway_api/server/document_status.h"
#include "cmd/modules/gateway_api/server/gateway_api.h"

static int on_change(struct change *x, enum server_change_step step)
{
    if (step == SERVER_CHANGE_CHECK)
        gateway_api_check_selectors(x);
    else if (step == SERVER_CHANGE_PREVIEW)
        gateway_api_list_admitted(x);
    return 0;
}

const struct server_module gateway_api_server = {
    .problems = document_status_problems,
    .on_change = on_change,
    .may_edit = confine_routes_may_edit,
    .review_whole_host = confine_routes_review_whole_host,
    .document_status = document_status,
};
