import pytest

from kibubu_shared.admin.layout import free_port_base


@pytest.fixture
def unused_tcp_port():
    """Replaces pytest-asyncio's port, which the kernel could give to any connection before the test listens on it."""
    return free_port_base()
