"""How large an upload may be, and what is no form."""

import pytest
from starlette.requests import Request

from console.errors import RefusedError
from console.limits import FIELDS_MAX, FORM_BYTES_MAX, UPLOAD_BYTES_MAX
from console.web.guards import Upload, read_form

FILE = b'--cut\r\nContent-Disposition: form-data; name="file"; filename="pay.csv"\r\n\r\n%b\r\n'
FIELD = b'--cut\r\nContent-Disposition: form-data; name="note"\r\n\r\n%b\r\n'
END, PIECE_BYTES = b"--cut--\r\n", 1 << 20


async def read(body, *, takes_file=True, kind=b"multipart/form-data; boundary=cut"):
    """In pieces and without a length, as a sender may."""
    starts = iter(range(0, len(body), PIECE_BYTES))

    async def receive():
        at = next(starts)
        return {"type": "http.request", "body": body[at : at + PIECE_BYTES], "more_body": at + PIECE_BYTES < len(body)}

    return await read_form(
        Request({"type": "http", "headers": [(b"content-type", kind)]}, receive), takes_file=takes_file
    )


async def status_of(body, **how):
    with pytest.raises(RefusedError) as refused:
        await read(body, **how)
    return refused.value.status


async def test_the_largest_upload_arrives_whole_and_one_more_byte_is_refused():
    content = b"x" * (UPLOAD_BYTES_MAX - len(FILE % b"" + END))
    form, upload = await read(FILE % content + END)
    assert (form, upload.name, len(upload.content)) == ({}, "pay.csv", len(content))
    assert await status_of(FILE % (content + b"x") + END) == 413


async def test_only_a_file_for_a_page_that_takes_one_may_be_large():
    large = b"x" * (FORM_BYTES_MAX + 1)
    assert await status_of(FILE % large + END, takes_file=False) == 413
    assert await status_of(large, kind=b"application/x-www-form-urlencoded") == 413
    assert await status_of(FIELD % large + END) == 400


async def test_one_file_and_so_many_fields():
    fields, file = FIELD % b"a" * FIELDS_MAX, FILE % b"1,2"
    assert await read(fields + file + END) == ({"note": "a"}, Upload("pay.csv", b"1,2"))
    for body in (fields + FIELD % b"a" + END, file + file + END, b"rubbish"):
        assert await status_of(body) == 400
    assert await status_of(file + END, kind=b"multipart/form-data") == 400
