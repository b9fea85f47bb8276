"""Creates the key and the self-signed certificate with which a member talks to the other members.

A member's cluster credentials cannot serve here: a client certificate is not valid for a server and
may be shared by several groups, and a member with a token has none. So each member registers a
certificate of its own over its authenticated connection to a node, and the members trust exactly
the certificates that the coordinator lists for their group.
"""

from datetime import UTC, datetime

SERVER_NAME = "coord-failsafe"


def create() -> tuple[bytes, bytes]:
    """Returns the private key in PEM and the certificate in DER."""
    # Members of other groups should not pay for this import.
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    key = ec.generate_private_key(ec.SECP256R1())
    serial = x509.random_serial_number()
    # A trust store is searched by subject, so each certificate needs its own.
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"{serial:x}")])
    certificate = (
        x509.CertificateBuilder(name, name, key.public_key(), serial)
        # It is valid while the coordinator lists it, whatever a host's wall clock shows.
        .not_valid_before(datetime(1970, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(9999, 12, 31, tzinfo=UTC))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(SERVER_NAME)]), critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return private, certificate.public_bytes(serialization.Encoding.DER)
