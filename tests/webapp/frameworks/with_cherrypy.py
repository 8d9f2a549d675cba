import cherrypy
import store


@cherrypy.expose
class Purchases:
    def POST(self, item_id):
        return store.buy(item_id)


@cherrypy.expose
class Items:
    buy = Purchases()

    def POST(self):
        return store.create(cherrypy.request.json["stock"])


class Shop:
    items = Items()


config = {
    "request.dispatch": cherrypy.dispatch.MethodDispatcher(),
    "tools.json_in.on": True,
    "tools.json_in.force": False,
    "tools.json_out.on": True,
}
app = cherrypy.Application(Shop(), "", {"/": config})
