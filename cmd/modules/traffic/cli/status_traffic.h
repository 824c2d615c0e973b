/* The findings about the traffic in weft status. Only causes are listed; each names the services
 * that it affects. docs/reference/http-api.md has the members of a finding. */
#pragma once

#include "cmd/cli/call.h"
#include "cmd/cli/module.h"

/* Replace the ended findings of a status by all since a time of the wall clock. Returns -1, or an
 * exit code after it has printed an error. */
int status_add_earlier(struct call *status, int64_t since_ms);
/* Print the labelled lines that follow the verdict and its remedy: figures, beginning, victims. */
void status_print_lead(const struct node *finding);
/* Ask the server what the finding's service calls, and print how these calls fare. If the server
 * cannot tell, nothing is printed. */
void status_print_destinations(const struct status_page *s, const char *label,
                               const struct node *finding);
/* Print at most `room` causes of a list, which may be NULL, except `shown`. `heading` precedes the
 * first. With `s`, each is followed by what it calls. */
void status_print_findings(const struct status_page *s, const char *heading,
                           const struct node *list, const struct node *shown, size_t room);
/* Print the inventory's line about the traffic. */
void status_print_traffic(const struct node *status);
