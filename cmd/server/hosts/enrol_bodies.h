/* The bodies of the requests by which hosts join and get certificates. Only the first table fills
 * in a struct; the handlers of the others read the members by name. */
#pragma once

#include "proxy/rpc/request.h"

struct enrol_host {
    struct str name, address, services;
    int64_t remove_after_ms;
};

extern const struct request_member enrol_host_body[], enrol_join_body[], enrol_recover_body[],
    enrol_certificates_body[], membership_body[];
