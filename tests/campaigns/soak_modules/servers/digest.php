<?php echo md5(file_get_contents("php://input"));
