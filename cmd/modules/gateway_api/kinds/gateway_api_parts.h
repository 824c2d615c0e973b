/* What the files that read the Kubernetes Gateway API share. */
#pragma once

#include "cmd/modules/gateway_api/kinds/gateway_api.h"
#include "mesh/kinds/check.h"

/* Parts of rows. */
#define GWAPI_EDITOR(rule) .editor = (rule), .since = "0.8.0"
#define GWAPI_FREE         GWAPI_EDITOR(EDITOR_FREE)
#define GWAPI_BY_KIND      GWAPI_EDITOR(EDITOR_BY_KIND)

#define GWAPI_SINCE_0_9(rule) .editor = (rule), .since = "0.9.0"
#define GWAPI_FREE_0_9        GWAPI_SINCE_0_9(EDITOR_FREE)

#define GWAPI_NOT_READ (-1) /* the number of a value that is refused */

#define GWAPI_REFUSED_VALUE(text, why) {(text), GWAPI_NOT_READ, FIELD_UNSUPPORTED, (why), 0}

/* Is it the group of Service, Secret and ConfigMap? */
bool gwapi_is_core_group(struct str group);
bool gwapi_is_route_kind(const struct gwapi_ref *r);

/* A field_check: a host name, which may begin with "*.". */
int gwapi_check_hostname(struct str s, struct err *err);

bool gwapi_is_same_parent(const struct gwapi_parent *a, const struct gwapi_parent *b);
/* Check the group and the name of a Service or ServiceEntry. */
void gwapi_check_service(const struct check *c, const struct gwapi_parent *p);
void gwapi_check_parameters(const struct check *c, const struct gwapi_ref *parameters);

extern const struct schema gwapi_parameters_schema, gwapi_backend_tls_schema;
