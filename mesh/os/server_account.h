/* What the agent and commands know of the server's account, without the name service.
 *
 * The account and the path to listen at come from the owners of folders that only root can create
 * or give away.
 *
 * Threads:   any.
 */
#pragma once

#include <stdint.h>

#define SERVER_ACCOUNT        "weft-server"
#define SERVER_ACCOUNT_HOME   "/var/lib/weft"
#define SERVER_ACCOUNT_RUN    "/run/weft-server"
#define SERVER_ACCOUNT_SOCKET SERVER_ACCOUNT_RUN "/api.sock"
/* The socket of a server that has no account of its own. The agent's account can write there. */
#define SERVER_SHARED_SOCKET "/run/weft/api.sock"

uint32_t server_account_uid(void); /* 0: there is none */

/* Where a server listens by default: at the first one once the account has the state folder. */
const char *server_account_listen_path(void);

/* Where commands call by default. The folder's owner may have changed since the start. */
const char *server_account_socket(void);
