/* What x-forwarded-client-cert tells of a certificate, beside By and Hash. */
#pragma once

enum cert_part {
    CERT_PART_PEM = 1, /* the certificate itself */
    CERT_PART_SUBJECT = 2,
    CERT_PART_URI = 4,
    CERT_PART_DNS = 8,
};

#define CERT_PARTS (CERT_PART_SUBJECT | CERT_PART_URI | CERT_PART_DNS) /* if nobody says */
