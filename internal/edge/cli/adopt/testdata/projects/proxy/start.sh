# As nginx does, it ends if the name of its upstream is unknown.
wget -qO /dev/null http://shop-app/ && exec testapp serve
