"""The shortcuts that a node takes while it imports its modules end with the imports."""

import gc
import os
import ssl

import pytest

from coord.daemon.imports import fast_imports


@pytest.mark.parametrize("ca_file", [None, "/etc/company/ca.pem"])
def test_the_ca_file_and_the_collector_are_restored_after_a_failed_import(monkeypatch, ca_file):
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if ca_file:
        monkeypatch.setenv("SSL_CERT_FILE", ca_file)
    with pytest.raises(ImportError), fast_imports():
        raise ImportError
    assert os.environ.get("SSL_CERT_FILE") == ca_file
    assert gc.isenabled()


def test_a_default_context_loads_no_cas_but_still_verifies():
    with fast_imports():
        context = ssl.create_default_context()
    assert context.get_ca_certs() == []
    assert context.verify_mode is ssl.CERT_REQUIRED
