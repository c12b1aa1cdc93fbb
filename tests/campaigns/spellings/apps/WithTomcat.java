import jakarta.servlet.http.*;
import java.util.function.Predicate;
import org.apache.catalina.Context;
import org.apache.catalina.startup.Tomcat;

/** The site in Tomcat. The arguments are the address, the port, then PATH=NAME for each resource. */
public class WithTomcat {
    static void serve(Context context, String path, String name, Predicate<HttpServletRequest> test) {
        Tomcat.addServlet(context, name, new HttpServlet() {
            protected void service(HttpServletRequest request, HttpServletResponse response) throws java.io.IOException {
                response.getWriter().print(test.test(request) ? "served:" + name : "other");
            }
        });
        context.addServletMappingDecoded(path, name);
    }

    public static void main(String[] arguments) throws Exception {
        Tomcat tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(arguments[1]));
        tomcat.getConnector().setProperty("address", arguments[0]);
        Context context = tomcat.addContext("", null);
        for (int i = 2; i < arguments.length; i++) {
            String[] resource = arguments[i].split("=");
            serve(context, resource[0], resource[1], request -> true);
        }
        serve(context, "/admin/*", "admin", request -> true);
        serve(context, "/panel", "panel", request -> request.getServerName().equalsIgnoreCase("admin.site.test"));
        serve(context, "/tool", "action", request -> "delete".equals(request.getParameter("action")));
        serve(context, "/items/7", "removal", request -> request.getMethod().equals("DELETE"));
        tomcat.start();
        Thread.currentThread().join();
    }
}
