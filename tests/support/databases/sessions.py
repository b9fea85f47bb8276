"""For tests of clients' sessions on any database."""

from coord.config import certs


def sleep(cluster, seconds):
    return f"SELECT {'pg_' * (cluster.database == 'postgres')}sleep({seconds})"


def offer_tls(cluster, **certificate):
    """Returns the arguments of a client with TLS and of one without."""
    directory = cluster.mkdir("tls")
    ca = certs.create_authority(directory)
    cert, key = certs.issue(directory, "db", hosts=["127.0.0.1"], **certificate)
    for file in directory.iterdir():
        cluster.chown(file)
    if cluster.database == "postgres":
        cluster.options += ["ssl=on", f"ssl_cert_file={cert}", f"ssl_key_file={key}"]
        return {"sslmode": "require"}, {"sslmode": "disable"}
    cluster.options += [f"ssl-cert={cert}", f"ssl-key={key}"]
    return {"ssl": {"ca": str(ca)}}, {}
