"""An in-house application on Tomcat with PostgreSQL. Tomcat is configured to keep its sessions in files."""

import base64

from tests.e2e.applications.browser import PASSWORD, picture
from tests.e2e.applications.catalog.base import Application, crontab, postgresql
from tests.e2e.applications.images import Software

_SETUP = f"""
{postgresql("office")}
runuser -u postgres -- psql office -c 'create table records (name text); alter table records owner to office'
install -d -o tomcat /data/documents
mkdir -p /etc/systemd/system/tomcat10.service.d /var/lib/tomcat10/webapps/office
printf '[Service]\\nReadWritePaths=/data/documents\\n' >/etc/systemd/system/tomcat10.service.d/office.conf
ln -s /usr/share/java/postgresql.jar /var/lib/tomcat10/lib/
mkdir -p /etc/tomcat10/Catalina/localhost
cat >/etc/tomcat10/Catalina/localhost/office.xml <<'END'
<Context allowCasualMultipartParsing="true">
  <Resource name="jdbc/office" type="javax.sql.DataSource" driverClassName="org.postgresql.Driver"
            url="jdbc:postgresql://127.0.0.1:5432/office" username="office" password="{PASSWORD}"/>
  <Valve className="org.apache.catalina.valves.PersistentValve"/>
  <Manager className="org.apache.catalina.session.PersistentManager">
    <Store className="org.apache.catalina.session.FileStore" directory="/data/documents/sessions"/>
  </Manager>
</Context>
END
cat >/var/lib/tomcat10/webapps/office/index.jsp <<'END'
<%@ page import="java.nio.file.*, java.sql.*, java.util.Base64, javax.naming.InitialContext, javax.sql.DataSource" %><%
if ("{PASSWORD}".equals(request.getParameter("password"))) session.setAttribute("user", "admin");
try (Connection database = ((DataSource) InitialContext.doLookup("java:comp/env/jdbc/office")).getConnection()) {{
    String name = request.getParameter("name");
    if (name != null) {{
        Files.copy(request.getPart("file").getInputStream(), Path.of("/data/documents", name));
        PreparedStatement insert = database.prepareStatement("insert into records values (?)");
        insert.setString(1, name);
        insert.execute();
    }}
    ResultSet rows = database.createStatement().executeQuery("select name from records");
    out.println("Documents");
    while (session.getAttribute("user") != null && rows.next()) {{
        byte[] content = Files.readAllBytes(Path.of("/data/documents", rows.getString(1)));
        out.println(rows.getString(1) + " " + Base64.getEncoder().encodeToString(content));
    }}
}}
%>
END
printf '#!/bin/sh\\ncd /; runuser -u postgres -- vacuumdb -q -t records office\\n' >/usr/local/bin/office-cleanup
chmod +x /usr/local/bin/office-cleanup
{crontab("root", "PATH=$PATH:/usr/sbin /usr/local/bin/office-cleanup")}
"""
_PAGE = ":8080/office/"


class Tomcat(Application):
    software = Software(["postgresql tomcat10 libpostgresql-jdbc-java"], _SETUP)

    def log_in(self):
        self.browser.post(_PAGE, {"password": PASSWORD})

    def store(self, key):
        self.browser.post(_PAGE, {"name": key}, ("file", key))

    def verify(self, key):
        assert f"{key} {base64.b64encode(picture(key)).decode()}" in self.browser.get(_PAGE)
