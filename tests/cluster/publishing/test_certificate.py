"""`kibubu feed certificate` in the folder of a plan."""

from cryptography import x509

from kibubu_client.certificates import holder_of
from tests.cluster.host.plans import made, run


def test_the_certificate_has_the_read_only_role_and_a_repeat_keeps_it(tmp_path):
    command = ("--cluster", made(tmp_path).with_name("cluster.toml"), "feed", "certificate")
    path = tmp_path / "certificates" / "auditor-publisher.crt"
    assert str(path) in run(*command, "publisher")
    first = path.read_bytes()
    assert holder_of(x509.load_pem_x509_certificate(first)) == ("auditor", "publisher")
    run(*command, "publisher")
    assert path.read_bytes() == first
    assert "must be 1 to 20" in run(*command, "../publisher", fails=True)
