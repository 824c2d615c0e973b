#include "mesh/schema/container_port.h"

#include "mesh/base/limits.h"

uint16_t container_port_of(const struct labels *labels)
{
    uint64_t port;

    return str_uint(labels_get(labels, STR(CONTAINER_PORT_LABEL)), 1, UINT16_MAX, &port)
               ? (uint16_t)port
               : 0;
}

bool container_port_is_chosen(const struct labels *labels, uint16_t port)
{
    return port >= CONTAINER_PORT_FIRST && port < CONTAINER_PORT_FIRST + LIMIT_SERVICES_PER_HOST &&
           container_port_of(labels) != 0;
}

uint16_t container_port_named(const struct labels *labels, uint16_t port)
{
    uint64_t named;

    if (port >= DYNAMIC_PORT_FIRST &&
        str_uint(labels_get(labels, STR(NAMED_PORT_LABEL)), 1, UINT16_MAX, &named))
        return (uint16_t)named;
    return container_port_is_chosen(labels, port) ? container_port_of(labels) : port;
}
