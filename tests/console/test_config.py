"""The console's configuration: every mistake names its key."""

import pytest

from console.config import load_config
from kibubu_shared.admin.access.certificates import write_secret
from kibubu_shared.process.config import ConfigError
from tests.console.conftest import HOST


def sso(issuer="https://id.example", secret_file="secret"):
    return lambda text: f'{text}[sso]\nissuer = "{issuer}"\nclient_id = "console"\nsecret_file = "{secret_file}"\n'


@pytest.fixture
def load(config_file):
    for name, mode in (("secret", 0o600), ("open", 0o644)):
        config_file.with_name(name).write_text("siri\n", encoding="utf-8")
        config_file.with_name(name).chmod(mode)

    def changed(change):
        config_file.write_text(change(config_file.read_text(encoding="utf-8")), encoding="utf-8")
        return load_config(config_file)

    return changed


@pytest.mark.parametrize(
    ("change", "complaint"),
    [
        (lambda text: text.replace(HOST, "0.0.0.0:7171"), "listen.http: must be a loopback address"),
        (lambda text: text.replace('nodes = ["127.0.0.1:1"]', "nodes = []"), "nodes: must be a list"),
        (lambda text: text.replace(HOST, "nonsense"), "listen.http: must be host:port"),
        (lambda text: "behind_tls = 1\n" + text, "behind_tls: must be true or false"),
        (lambda text: text.replace("analysts_file", "analyst"), "analysts_file: missing, must be a path"),
        (lambda text: text + "[", "review.toml"),
        (lambda text: text.replace('data_dir = "data"\n', ""), "data_dir: missing, and people_file needs it"),
        (lambda text: 'currency = "XXX"\n' + text, "currency: must be"),
        (lambda text: text + '[sso]\nclient_id = "console"\n', "sso: needs issuer, client_id and secret_file"),
        (lambda text: text + '[sso]\nisuer = "https://id.example"\n', "sso.isuer"),
        (sso("http://id.example"), "sso.issuer: must begin with https://"),
        (sso("https://[id"), "sso.issuer: must be a URL"),
        (sso(secret_file="nowhere"), "sso.secret_file: .*No such file"),
        (sso(secret_file="open"), "sso.secret_file: .*inaccessible to other users"),
    ],
)
def test_a_wrong_configuration_names_its_key(load, change, complaint):
    with pytest.raises(ConfigError, match=complaint):
        load(change)


def test_behind_a_proxy_it_may_listen_elsewhere(load):
    proxy = 'behind_tls = true\nhost_names = ["review.example"]\n'
    assert load(lambda text: proxy + text.replace(HOST, "0.0.0.0:7171")).host_names == (
        "0.0.0.0:7171",
        "review.example",
    )


def test_what_is_left_out(config_file):
    config = load_config(config_file)
    assert (config.file.currency, config.sso_secret, config.host_names) == ("", "", (HOST, "localhost:7171"))


def test_folder_currency_and_secret_are_read(load, tmp_path):
    config = load(lambda text: sso()('currency = "UGX"\n' + text))
    assert (config.file.data_dir, config.file.currency, config.sso_secret) == (tmp_path / "data", "UGX", "siri")


def test_the_index_key_is_read_from_beside_the_analysts_file(config_file, tmp_path):
    write_secret(tmp_path / "index.key", b"k" * 32)
    assert load_config(config_file).index_key == b"k" * 32
    write_secret(tmp_path / "index.key", b"k" * 31)
    with pytest.raises(ConfigError, match="must hold at least 32 bytes"):
        load_config(config_file)
