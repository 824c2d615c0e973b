/* The GatewayClass of the Kubernetes Gateway API, and the parameters that it or a Gateway names. */
#include "cmd/modules/gateway_api/kinds/gateway_api_parts.h"

/* Rows of designated initialisers, which clang-format cannot lay out. */
/* clang-format off */

static const struct field parameters_fields[] = {
    {"group", FIELD_STRING, SCHEMA_AT(gwapi_ref, group), .flags = FIELD_KEEPS_EMPTY, GWAPI_FREE_0_9,
     .meaning = "API group of the document."},
    {"kind", FIELD_STRING, SCHEMA_AT(gwapi_ref, kind), .flags = FIELD_REQUIRED, GWAPI_FREE_0_9,
     .meaning = "Its kind, such as ConfigMap."},
    {"name", FIELD_STRING, SCHEMA_AT(gwapi_ref, name), .flags = FIELD_REQUIRED, GWAPI_FREE_0_9,
     .meaning = "Its name."},
    {"namespace", FIELD_STRING, SCHEMA_AT(gwapi_ref, ns), GWAPI_FREE_0_9,
     .meaning = "Its namespace."},
};
SCHEMA(gwapi_parameters_schema, "ParametersReference", gwapi_ref, parameters_fields);

static const struct field class_fields[] = {
    {"controllerName", FIELD_STRING, SCHEMA_AT(gwapi_class, controller), SCHEMA_BOUNDS(1, 253),
     .flags = FIELD_REQUIRED | FIELD_BOUNDED, GWAPI_FREE_0_9,
     .meaning = "Any name: weft serves the Gateways of every class."},
    {"description", FIELD_STRING, SCHEMA_AT(gwapi_class, description), GWAPI_FREE_0_9,
     .meaning = "A text for people."},
    {"parametersRef", FIELD_MESSAGE, SCHEMA_AT(gwapi_class, parameters),
     .message = &gwapi_parameters_schema, GWAPI_FREE_0_9,
     .meaning = "Without effect, and reported with a warning."},
};
SCHEMA(gwapi_class_schema, "GatewayClassSpec", gwapi_class, class_fields);

/* clang-format on */

void gwapi_check_parameters(const struct check *c, const struct gwapi_ref *parameters)
{
    if (parameters)
        WARN(c, parameters->node, "parametersRef has no effect: weft deploys nothing")->hint =
            STR("configure the gateway in its [gateway NAME] section of services.d");
}

void gwapi_class_validate(const struct check *c, const void *spec)
{
    gwapi_check_parameters(c, ((const struct gwapi_class *)spec)->parameters);
}
