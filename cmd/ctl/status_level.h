/* The note of weft status on what a higher compatibility level would change. */
#pragma once

struct node;

/* Print the note for a response of /v1/status. Prints nothing at the highest level. */
void status_print_level(const struct node *status);
