/* The routes for the history of calls, and for recent requests. */
#pragma once

#include "cmd/server/api/call/api_call.h"

void api_traffic(struct api_call *c);
void api_traffic_counts(struct api_call *c);
void api_traffic_findings(struct api_call *c);
extern const char *const api_traffic_query[], *const api_counts_query[],
                                                  *const api_findings_query[];
void api_requests(struct api_call *c);
extern const struct request_member api_requests_body[];
void api_list_callers(struct api_call *c);
