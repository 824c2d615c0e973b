/* Where gRPC programs find what xds.c gives them. */
#pragma once

#define XDS_SOCKET "xds.sock" /* in the folder of the agent's socket */
#define XDS_FILES  "grpc"     /* likewise */
