/* The applications. Each speaks HTTP, and answers as the model says of its build and role:
 *
 *     /up                   the health check
 *     /call/ROUTE/BEGAN     a short call
 *     /events/ROUTE/BEGAN   a stream without an end, whose events name the present service
 */
#pragma once

#include "test/sim/model.h"

/* End the program at this port, and start this build. It updates the model. */
void programs_replace(enum host_id h, enum service_id application, unsigned port, enum build build);
int64_t programs_age_ms(enum host_id h, enum service_id application, unsigned port);
/* Let the running program, a bad one, serve three calls in five. */
void programs_spare_calls(enum host_id h, enum service_id application, unsigned port);
/* The calls of clients and visitors that the running program has answered with 500. */
unsigned programs_errors(enum host_id h, enum service_id application, unsigned port);
