"""The console without a browser."""

import html
import re

from kibubu_shared.admin.ids import new_id


class Client:
    def __init__(self, http):
        self.http, self.form_token, self.last = http, "", None

    def get(self, path, **query):
        return self._seen(self.http.get(path, params=query or None, follow_redirects=True))

    def post(self, path, /, files=None, **fields):
        form = {"form_token": self.form_token, "id": new_id().hex()} | fields
        return self._seen(self.http.post(path, data=form, files=files, follow_redirects=True))

    def hidden(self):
        """The hidden fields of the last page's main part."""
        main = self.last.text.partition("<main")[2].partition("</main>")[0]
        return {
            name: html.unescape(value)
            for name, value in re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', main)
        }

    def follow(self, name):
        """Open the next page of the list whose position is the query parameter `name`."""
        links = map(html.unescape, re.findall(r'rel="next" href="([^"]*)"', self.last.text))
        link = next(one for one in links if re.search(rf"[?&]{name}=[^&]+$", one))
        return self._seen(self.http.get(self.last.url.join(link)))

    def confirm(self):
        return self.post(self.last.url.path, **self.hidden())

    def approve(self, path):
        self.get(path)
        return self.post(path, **self.hidden(), decision="approve")

    def _seen(self, response):
        self.last = response
        if found := re.search(r'name="form_token" value="([^"]+)"', response.text):
            self.form_token = found[1]
        return text_of(response.text)


def text_of(page):
    main = page.partition("<main")[2].partition(">")[2].partition("</main>")[0] or page
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", main)).split())
